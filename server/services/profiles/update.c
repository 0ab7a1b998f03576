/* The update of a profile, in the order of its steps: plan, check, commit, await. See docs/design/changes.md.
 *
 * A change that no host or guest can notice is one transaction, for which no thread waits. Any other change leaves that
 * transaction before it has loaded the profile's users, and continues in update_with_hosts() on a worker thread. */
#include "profile.h"

#include "server/agent/runtime/runtime.h"
#include "server/cluster/members.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/base/rehearsal.h"
#include "server/core/base/strictness.h"
#include "server/services/guest/deferred_events.h"
#include "server/services/guest/profile_events.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/edit_rules.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/apply/check.h"
#include "server/services/instances/apply/host_spec.h"
#include "server/services/instances/apply/own_change.h"
#include "server/services/instances/apply/pass.h"
#include "server/services/instances/apply/pending.h"
#include "server/services/instances/apply/reservations.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/run/power.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/volumes/devices.h"

static const char update_step[] = "update";

struct profile_update {
    const Covey__V1__UpdateProfileRequest *request;
    const struct caller *caller;
    bool strict;
    const char *project;
    struct spec given;       /* the request's keys and devices */
    struct settings changes; /* its keys again, with the empty values that remove keys */
    bool is_checked;         /* the hosts agree, or need not be asked */
    struct arena *arena;

    /* Each transaction sets the rest again. */
    int64_t id;
    const char *description; /* as it is stored */
    bool is_used;
    struct spec before, after;
    struct change_plan users; /* empty unless a step needs them */
    enum event_delivery events;
};

/* ---- 1. the plan ---- */

static int read_profile(struct sql *sql, struct profile_update *update, struct error *err)
{
    if (profile__find(sql, update->project, update->request->name, &update->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT description, EXISTS (SELECT 1 FROM instances_profiles"
                                     " WHERE profile_id = ?1) FROM profiles WHERE id = ?1",
                                     "i", update->id);
    if (sql_next(row)) {
        update->description = arena_strdup(update->arena, sql_text(row, 0));
        update->is_used = sql_int(row, 1) != 0;
    }
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    return spec_load(sql, "profile", update->id, &update->before, update->arena, err);
}

static int check_etag(const struct profile_update *update, struct error *err)
{
    Covey__V1__Profile stored = COVEY__V1__PROFILE__INIT;
    if (str_empty(update->request->if_match)) {
        return STATUS_OK;
    }
    stored.description = (char *)update->description;
    profile__show_settings(&stored, &update->before, update->arena);
    return etag_check(update->request->if_match, stored.etag, err);
}

/* A client unsets a key with the ETag that it has read. A file that merely lacks the key must not lift a protection. */
static int check_protection(const struct profile_update *update, struct error *err)
{
    const Covey__V1__UpdateProfileRequest *request = update->request;
    struct arena *arena = update->arena;
    const struct settings lifted = edit_lifted_protections(&update->before.config, &update->after.config, arena);
    const char *removed = !str_empty(request->if_match) ? edit_sole_removal(&update->before, &update->after) : NULL;
    for (size_t i = 0; i < lifted.count && update->is_used && request->update_mask == NULL; i++) {
        const char *key = lifted.items[i].key;
        if (settings_get(&update->after.config, key) == NULL && !str_eq(key, removed)) {
            return edit_refuse_lifting(
                key, arena_printf(arena, "profile \"%s\" in project \"%s\"", request->name, update->project), err);
        }
    }
    return STATUS_OK;
}

static int plan_profile(struct sql *sql, struct profile_update *update, struct error *err)
{
    const Google__Protobuf__FieldMask *mask = update->request->update_mask;
    update->before = update->after = (struct spec){0};
    update->users = (struct change_plan){0};
    if (read_profile(sql, update, err) != STATUS_OK || check_etag(update, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mask != NULL) {
        spec_overlay(&update->after, &update->before, update->arena);
        mask_remove_devices(mask, &update->after.devices, update->arena);
    }
    spec_overlay(&update->after, &update->given, update->arena);
    changes_apply(&update->after.config, &update->changes, update->arena);
    int64_t project = 0;
    if (check_protection(update, err) != STATUS_OK || project_id(sql, update->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes_resolve_sources(sql, project, &update->before.devices, &update->after.devices, update->arena, err);
}

static bool changes_raw_lxc(const struct profile_update *update)
{
    return !str_eq(settings_get(&update->before.config, "raw.lxc"), settings_get(&update->after.config, "raw.lxc"));
}

/* Whether the hosts or the guests of the profile's users can notice the change. */
static bool reaches_users(const struct profile_update *update)
{
    return update->is_used && (change_parts(&update->before, &update->after) != 0 ||
                               profile_events_concern(&update->before.config, &update->after.config));
}

/* There may be thousands of users, so they are loaded only if a step reads them. */
static int plan_users(struct sql *sql, struct profile_update *update, struct error *err)
{
    if (!reaches_users(update) && !(update->is_used && admission_reads_users(&update->before, &update->after))) {
        return STATUS_OK;
    }
    return change_plan_profile(sql, update->id, NULL, &update->after, update->arena, &update->users, err);
}

static int plan_all(struct sql *sql, void *ud, struct error *err)
{
    return plan_profile(sql, ud, err) == STATUS_OK ? plan_users(sql, ud, err) : (int)err->code;
}

static int admit(struct sql *sql, const struct profile_update *update, struct error *err)
{
    const struct profile_admission admission = {.project = update->project,
                                                .name = update->request->name,
                                                .now = &update->before,
                                                .next = &update->after,
                                                .users = &update->users,
                                                .caller = update->caller,
                                                .strict = update->strict};
    return admission_check_profile(sql, &admission, update->arena, err);
}

static int plan_and_admit(struct sql *sql, void *ud, struct error *err)
{
    return plan_all(sql, ud, err) == STATUS_OK ? admit(sql, ud, err) : (int)err->code;
}

/* ---- 2. the check, which has no effect ---- */

/* Outside systems validate the new NICs, and liblxc validates raw.lxc. */
static int check_settings(const struct profile_update *update, struct error *err)
{
    const struct device_set changed = devices_changed(&update->before.devices, &update->after.devices, update->arena);
    if (change_needs_check(&update->before, &update->after) && instance_nics_check(&changed, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!changes_raw_lxc(update)) {
        return STATUS_OK;
    }
    const char *raw = settings_get(&update->after.config, "raw.lxc");
    return runtime_default(the_daemon->host)->validate_raw(the_daemon->host, raw, err);
}

/* Claims the users whose root disk is resized, so that no move, copy or backup begins before the commit. */
static int claim_resized(struct profile_update *update, struct job **job, struct error *err)
{
    const struct change_plan *users = &update->users;
    struct job_request request = {.wait = JOB_WAIT_USER};
    size_t *claimed = arena_alloc(update->arena, (users->count + 1) * sizeof *claimed);
    for (size_t i = 0; i < users->count; i++) {
        const struct instance *before = &users->before[i];
        if (before->phase == PHASE_CREATED &&
            change_parts_when_stopped(&before->expanded, &users->after[i].expanded) != 0) {
            claimed[request.count] = i;
            job_request_add(&request, (struct job_claim){.kind = JOB_UPDATE, .id = before->id}, update->arena);
        }
    }
    if (request.count == 0) {
        return STATUS_OK;
    }
    if (job_begin(&request, job, err) != STATUS_OK) {
        const struct instance *busy = &users->before[claimed[request.refused]];
        return rpc_sees(update->caller, busy->project)
                   ? error_prefix(err, "Instance \"%s\" uses this profile", busy->name)
                   : change_plan_hide_refusal(err);
    }
    /* The jobs that were ahead may have changed or moved the instances. */
    return daemon_read(the_daemon, DB_LINEARIZABLE, plan_all, update, NULL, err);
}

/* `planned` comes from the first transaction. The caller ends *job, after a failure too. */
static int check_change(const struct profile_update *planned, struct job **job, struct error *err)
{
    if (change_parts(&planned->before, &planned->after) == 0) {
        return STATUS_OK;
    }
    AUTO(arena_clear) struct arena arena;
    struct profile_update update = *planned;
    arena_init(&arena);
    update.arena = &arena;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, plan_and_admit, &update, NULL, err) != STATUS_OK ||
        check_settings(&update, err) != STATUS_OK || claim_resized(&update, job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_check_profile(&update.users, update.caller, err);
}

/* ---- 3. the commit ---- */

static int store_profile(struct sql *sql, const struct profile_update *update, struct error *err)
{
    const Covey__V1__UpdateProfileRequest *request = update->request;
    if (mask_has(request->update_mask, "description") && !str_eq(request->description, update->description) &&
        sql_exec(sql, err, "UPDATE profiles SET description = ?2 WHERE id = ?1", "is", update->id,
                 request->description) != STATUS_OK) {
        return (int)err->code;
    }
    return spec_replace(sql, "profile", update->id, &update->before, &update->after, err);
}

static bool is_at_rest(const struct power *power)
{
    return power->state == POWER_OFF || power->state == POWER_STOPPED;
}

/* An instance at rest needs only its size. A start that has begun already calls apply_note_start(). */
static int mark_pending(struct sql *sql, const struct profile_update *update, const struct instance *before,
                        struct instance *after, struct error *err)
{
    struct power power;
    unsigned parts = change_parts(&before->expanded, &after->expanded);
    if (parts == 0) {
        return STATUS_OK;
    }
    if (power_read(sql, after->id, update->arena, &power, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_at_rest(&power)) {
        parts = change_parts_when_stopped(&before->expanded, &after->expanded);
    }
    if (parts == 0) {
        return STATUS_OK;
    }
    after->pending |= parts;
    return pending_add_change(sql, after->id, &before->expanded, &after->expanded, parts,
                              update->events == EVENTS_WITH_CHANGE, err);
}

static int renew_guest_id(struct sql *sql, const struct instance *before, const struct instance *after,
                          struct arena *arena, struct error *err)
{
    struct settings renewed = {0};
    if (!guest_begins_anew(&before->expanded, &after->expanded)) {
        return STATUS_OK;
    }
    guest_renew_id(&renewed, arena);
    return config_put(sql, after->id, GUEST_ID_KEY, settings_get(&renewed, GUEST_ID_KEY), err);
}

static int store_effects(struct sql *sql, struct profile_update *update, struct error *err)
{
    const struct change_plan *users = &update->users;
    if (profile_events_store(sql, update->id, &update->before, users, &update->events, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < users->count; i++) {
        if (mark_pending(sql, update, &users->before[i], &users->after[i], err) != STATUS_OK ||
            renew_guest_id(sql, &users->before[i], &users->after[i], update->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (devices_same(&update->before.devices, &update->after.devices)) {
        return STATUS_OK;
    }
    return instance_nics_hook_plan(sql, users, err);
}

/* A member that seems to be connected may have just lost power, so the former devices of an instance that may be
 * running or has replicas are reserved in any case. */
static int reserve_for_user(struct sql *sql, const struct instance *before, struct instance *after, struct arena *arena,
                            struct error *err)
{
    struct power power;
    if (!member_connected(before->member)) {
        return pending_add_missed(sql, before, after, err);
    }
    if (devices_same(&before->expanded.devices, &after->expanded.devices)) {
        return STATUS_OK;
    }
    if (power_read(sql, before->id, arena, &power, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_at_rest(&power) && settings_get(&before->expanded.config, "replica.members") == NULL) {
        return STATUS_OK;
    }
    return reservations_add(sql, before, after, err);
}

static int reserve_for_users(struct sql *sql, const struct profile_update *update, struct error *err)
{
    const struct change_plan *users = &update->users;
    for (size_t i = 0; i < users->count; i++) {
        if (reserve_for_user(sql, &users->before[i], &users->after[i], update->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int write_update(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct profile_update *update = ud;
    if (plan_profile(sql, update, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!update->is_checked && (changes_raw_lxc(update) || reaches_users(update))) {
        return CHANGE_BLOCKS;
    }
    if (plan_users(sql, update, err) != STATUS_OK || admit(sql, update, err) != STATUS_OK ||
        reserve_for_users(sql, update, err) != STATUS_OK || store_profile(sql, update, err) != STATUS_OK) {
        return (int)err->code;
    }
    return reaches_users(update) ? store_effects(sql, update, err) : STATUS_OK;
}

static void emit_updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    const struct profile_update *update = work;
    profile__emit(call, "profile-updated", update->project, update->request->name, NULL);
}

/* ---- 4. the wait until the change is in effect ---- */

static void publish_nics(void *ud, size_t index, struct arena *arena)
{
    const struct change_plan *users = ud;
    if ((change_parts(&users->before[index].expanded, &users->after[index].expanded) & CHANGE_DEVICES) != 0) {
        instance_nics_publish(users->after[index].id);
    }
}

static int await_hosts(struct rpc_call *call, const struct change_plan *users, bool is_repeated, struct error *err)
{
    const struct instance **awaited =
        (const struct instance **)arena_alloc(rpc_arena(call), (users->count + 1) * sizeof(void *));
    size_t count = 0;
    for (size_t i = 0; i < users->count; i++) {
        const struct instance *after = &users->after[i];
        if (after->pending != 0 && (is_repeated || change_parts(&users->before[i].expanded, &after->expanded) != 0)) {
            awaited[count++] = after;
        }
    }
    return apply_wait(call, awaited, count, err);
}

/* Fails if a host has refused the stored change. A repeated call does not know the differences, and therefore waits
 * for everything that is pending. */
static int await_effects(struct rpc_call *call, struct profile_update *update, bool is_repeated, struct error *err)
{
    deferred_events_hold(true);
    members_each(update->users.count, publish_nics, &update->users);
    const int status = await_hosts(call, &update->users, is_repeated, err);
    profile_events_finish(&update->users);
    deferred_events_hold(false);
    if (status != STATUS_OK) {
        return status;
    }
    return is_repeated ? ovn_wait_for_profile(update->id, NULL, NULL, err)
                       : ovn_wait_for_profile(update->id, &update->before, &update->after, err);
}

static int plan_as_stored(struct sql *sql, void *ud, struct error *err)
{
    struct profile_update *update = ud;
    update->events = EVENTS_WITH_CHANGE;
    if (profile__find(sql, update->project, update->request->name, &update->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_plan_profile(sql, update->id, NULL, NULL, update->arena, &update->users, err);
}

/* A former leader may have stored the update, and died before the hosts and OVN had it. */
static int await_repeated(struct rpc_call *call, void *work, ProtobufCMessage **response, struct error *err)
{
    struct profile_update *update = work;
    struct error why = ERROR_INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, plan_as_stored, update, NULL, &why) == STATUS_OK) {
        return await_effects(call, update, true, err);
    }
    if (why.code != STATUS_NOT_FOUND) { /* the profile may have been deleted or renamed since */
        log_warn("profile.update", "profile=%s error=\"%s\"", update->request->name, why.text);
    }
    return STATUS_OK; /* the change has been committed, and the reconciler does the rest */
}

/* ---- the request ---- */

static int update_with_hosts(struct rpc_call *call, void *work, ProtobufCMessage **response, struct error *err)
{
    static const struct change_kind commit = {.step = update_step, .write = write_update, .tell = emit_updated};
    struct profile_update *update = work;
    AUTO(job_end) struct job *job = NULL;
    struct error refusal = ERROR_INIT;
    bool is_repeated = false;
    /* An earlier attempt of this call may have stored the change meanwhile, which the transaction then reports. */
    if (check_change(update, &job, &refusal) != STATUS_OK && !own_change_was_written(call, update_step, NULL)) {
        *err = refusal;
        return (int)err->code;
    }
    crash_point("change:checked");
    update->is_checked = true;
    if (change_write(call, &commit, update, NULL, &is_repeated, err) != STATUS_OK) {
        return (int)err->code;
    }
    job_end(&job);
    if (is_repeated) {
        return await_repeated(call, update, response, err);
    }
    if (!reaches_users(update)) {
        return STATUS_OK;
    }
    crash_point("change:stored");
    return await_effects(call, update, false, err);
}

static int finish_plain_update(struct rpc_call *call, void *work, const struct db_written *written,
                               ProtobufCMessage **response, struct error *err)
{
    return written->replayed ? rpc_work(call, await_repeated, work) : STATUS_OK;
}

int profile__update(struct rpc_call *call, const Covey__V1__UpdateProfileRequest *request, Covey__V1__Empty **response,
                    struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = update_step,
                                            .write = write_update,
                                            .tell = emit_updated,
                                            .then = finish_plain_update,
                                            .detour = update_with_hosts};
    struct profile_update update = {.request = request,
                                    .caller = rpc_caller(call),
                                    .strict = call_is_strict(call),
                                    .project = project_or_default(request->project),
                                    .is_checked = rehearsal_active(),
                                    .arena = rpc_arena(call)};
    if (admission_check_size(request->n_config, request->devices, request->n_devices, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_from_map(&update.given.config, request->config, request->n_config, update.arena);
    devices_from_map(&update.given.devices, request->devices, request->n_devices, update.arena);
    changes_from_map(&update.changes, request->config, request->n_config, update.arena);
    return change_start(call, &kind, &update, sizeof update, err);
}
