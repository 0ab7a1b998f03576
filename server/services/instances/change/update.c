/* The update of an instance's configuration, devices, profiles and description, in the order of its steps: plan, check,
 * commit, apply. See docs/design/changes.md.
 *
 * The whole change is one transaction. For a full update (PUT) that concerns no host, that is the transaction which
 * inserts the operation. The host applies limits, devices and the size after the commit (apply/own_change.h), and the
 * next start reads the rest. For an offline member, the reconciler applies the change later. */
#include "proto/core/hint.h"
#include "proto/rpc/response_warnings.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/change.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/quota.h"
#include "server/core/base/strictness.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/edit_rules.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/apply/change_job.h"
#include "server/services/instances/apply/check.h"
#include "server/services/instances/apply/host_spec.h"
#include "server/services/instances/apply/own_change.h"
#include "server/services/instances/apply/pass.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/machines/new_hardware.h"
#include "server/services/instances/policy/protection_record.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/instances/read/unfinished.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/namesakes.h"
#include <stdcountof.h>
#include <string.h>

static const char update_step[] = "update";

enum host_contact {
    HOST_ANSWERS,
    HOST_SILENT,  /* it still counts as online, so a change that needs it fails unless it answers after all */
    HOST_OFFLINE, /* the change waits for it */
};

struct instance_update {
    const Covey__V1__UpdateInstanceRequest *request;
    const char *project;
    bool admin, strict;
    struct arena *arena;

    /* Set before the commit. */
    struct change_plan checked;
    bool is_admitted;                        /* otherwise the `after` of that plan is incomplete */
    Covey__Internal__V1__InstanceSpec *spec; /* of its `before` */
    enum host_contact contact;
    bool is_running;         /* on an offline member: it may be */
    struct settings hwaddrs; /* of new NICs, as outside systems have received them */

    /* Set by the commit. */
    struct change_plan stored; /* empty for a repeated call */
    struct own_change change;
};

/* ---- 1. the plan ---- */

static bool is_kept_key(const char *key)
{
    static const char *const keys[] = {PROTECTION_RECORD_KEY, "volatile.container.oci", "volatile.last_state.idmap",
                                       "volatile.last_state.readonly", "volatile.uuid"};
    for (size_t i = 0; i < countof(keys); i++) {
        if (str_eq(key, keys[i])) {
            return true;
        }
    }
    return str_prefix(key, "volatile.idmap.") || str_prefix(key, "volatile.vm.");
}

void instance_keep_volatile(const struct settings *old, struct settings *next, struct arena *arena)
{
    const char *record = protection_record_without_cluster(settings_get(next, PROTECTION_RECORD_KEY), arena);
    settings_set(next, PROTECTION_RECORD_KEY, record, arena);
    for (size_t i = 0; i < old->count; i++) {
        if (is_kept_key(old->items[i].key)) {
            settings_set(next, old->items[i].key, old->items[i].value, arena);
        }
    }
    settings_set(next, QUOTA_LEFT, settings_get(old, QUOTA_LEFT), arena);
    machine_keep_hardware_keys(old, next, arena);
}

static int check_preconditions(const struct instance_update *update, const struct instance *before, struct error *err)
{
    if (before->phase != PHASE_CREATED) {
        return unfinished_refuse(before, err);
    }
    if (str_empty(update->request->if_match)) {
        return STATUS_OK;
    }
    return etag_check(update->request->if_match, instance_etag(before, update->arena), err);
}

static int plan_settings(struct sql *sql, const struct instance_update *update, const struct change_plan *plan,
                         struct edit *edit, struct error *err)
{
    const Covey__V1__UpdateInstanceRequest *request = update->request;
    const struct instance *before = plan->before;
    struct spec *own = &plan->after->own;
    *own = (struct spec){0};
    if (request->update_mask != NULL) {
        spec_overlay(own, &before->own, update->arena);
        mask_remove_devices(request->update_mask, &own->devices, update->arena);
    }
    settings_from_map(&own->config, request->config, request->n_config, update->arena);
    devices_from_map(&own->devices, request->devices, request->n_devices, update->arena);
    /* A client that refreshes a copy sends the configuration of the original, with its UUID and MAC addresses. */
    const char *uuid = settings_get(&own->config, "volatile.uuid"), *origin = NULL;
    const bool is_foreign = uuid != NULL && !str_eq(uuid, instance_uuid(before));
    if (is_foreign && data_origin_load(sql, DATA_OF_INSTANCE, before->id, update->arena, &origin, err) != STATUS_OK) {
        return (int)err->code;
    }
    *edit = (struct edit){.stored = &before->own.config,
                          .removed = edit_sole_removal(&before->own, own),
                          .has_etag = !str_empty(request->if_match),
                          .is_from_origin = is_foreign && str_eq(uuid, origin)};
    if (request->update_mask == NULL) {
        return edit_keep_records(edit, &own->config, update->arena, err);
    }
    return is_foreign ? instance_keep_own_macs(sql, before->id, &before->own.config, &own->config, update->arena, err)
                      : STATUS_OK;
}

/* Only a request that names a protection may lift it. A refreshed copy keeps its own, whatever its original has. */
static int plan_protection(struct sql *sql, const struct instance_update *update, const struct change_plan *plan,
                           const struct edit *edit, struct error *err)
{
    struct instance *after = plan->after;
    struct arena *arena = update->arena;
    struct spec expanded = {0};
    struct settings named = {0};
    if (instance_expand(sql, after->profile_ids, after->profile_count, &after->own, &expanded, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const struct settings lifted = edit_lifted_protections(&plan->before->expanded.config, &expanded.config, arena);
    if (edit->is_from_origin) {
        settings_overlay(&after->own.config, &lifted, arena);
        return STATUS_OK;
    }
    changes_from_map(&named, update->request->config, update->request->n_config, arena);
    for (size_t i = 0; i < lifted.count; i++) {
        const char *key = lifted.items[i].key;
        if (settings_get(&named, key) == NULL && !str_eq(key, edit->removed)) {
            return edit_refuse_lifting(
                key, arena_printf(arena, "instance \"%s\" in project \"%s\"", after->name, after->project), err);
        }
    }
    return STATUS_OK;
}

/* A refreshed copy must not begin to write to its original's volumes, whether a device or a profile brings them. */
static int plan_volumes(struct sql *sql, const struct instance_update *update, const struct change_plan *plan,
                        struct error *err)
{
    struct instance *after = plan->after;
    struct arena *arena = update->arena;
    struct spec expanded = {0};
    if (instance_expand(sql, after->profile_ids, after->profile_count, &after->own, &expanded, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    struct spec present = {0};
    spec_overlay(&present, &(struct spec){.devices = plan->before->own.devices}, arena); /* with those of type none */
    spec_overlay(&present, &(struct spec){.devices = plan->before->expanded.devices}, arena);
    const struct spec kept = {.devices = edit_keep_volumes(&present.devices, &expanded.devices, arena)};
    spec_overlay(&after->own, &kept, arena);
    return STATUS_OK;
}

static int plan_profiles(struct sql *sql, const struct instance_update *update, struct instance *after,
                         struct error *err)
{
    const Covey__V1__UpdateInstanceRequest *request = update->request;
    if (!mask_has(request->update_mask, "profiles")) {
        return STATUS_OK;
    }
    after->profiles = request->profiles;
    after->profile_count = request->n_profiles;
    after->profile_ids = arena_alloc(update->arena, (request->n_profiles + 1) * sizeof *after->profile_ids);
    return profiles_resolve(sql, after->project_id, after->profiles, after->profile_count, after->profile_ids, err);
}

static int plan_row(const Covey__V1__UpdateInstanceRequest *request, struct instance *after, struct error *err)
{
    if (mask_has(request->update_mask, "description")) {
        after->description = request->description;
    }
    if (mask_has(request->update_mask, "ephemeral")) {
        after->ephemeral = request->ephemeral;
    }
    if (!mask_has(request->update_mask, "architecture") || str_empty(request->architecture)) {
        return STATUS_OK;
    }
    after->architecture = architecture_id(request->architecture);
    if (after->architecture == 0) {
        error_invalid(err, "architecture", "Architecture isn't supported: \"%.64s\"", request->architecture);
        return architecture_hint(err);
    }
    return STATUS_OK;
}

static int begin_plan(struct sql *sql, const struct instance_update *update, struct change_plan *plan,
                      struct error *err)
{
    struct instance *before = NULL;
    const int status = instance_load(sql, update->project, update->request->name, update->arena, &before, err);
    if (status != STATUS_OK) {
        return status;
    }
    *plan = change_plan_begin(before, update->arena);
    return STATUS_OK;
}

/* Applies the request to the plan's `after`, and admits the result. */
static int complete_plan(struct sql *sql, const struct instance_update *update, const struct change_plan *plan,
                         struct error *err)
{
    const struct admission admission = {.change = "instance update",
                                        .now = plan->before,
                                        .next = plan->after,
                                        .admin = update->admin,
                                        .tenant = !update->admin,
                                        .strict = update->strict};
    struct edit edit = {0};
    if (check_preconditions(update, plan->before, err) != STATUS_OK ||
        plan_settings(sql, update, plan, &edit, err) != STATUS_OK ||
        plan_profiles(sql, update, plan->after, err) != STATUS_OK ||
        (edit.is_from_origin && plan_volumes(sql, update, plan, err) != STATUS_OK) ||
        plan_protection(sql, update, plan, &edit, err) != STATUS_OK ||
        plan_row(update->request, plan->after, err) != STATUS_OK) {
        return (int)err->code;
    }
    return admission_check(sql, &admission, update->arena, err);
}

/* A running instance takes every change at once or at its next start, except for some options of its root disk. */
static int check_root_while_running(const struct instance_update *update, const struct change_plan *plan,
                                    struct error *err)
{
    static const char *const live[] = {"size", "limits.read", "limits.write", "limits.max"};
    const struct device_settings *before = root_device(&plan->before->expanded.devices);
    const struct device_settings *after = root_device(&plan->after->expanded.devices);
    if (!update->is_running || before == NULL || after == NULL) {
        return STATUS_OK;
    }
    struct settings others = {0};
    settings_overlay(&others, &after->options, update->arena);
    for (size_t i = 0; i < countof(live); i++) {
        settings_set(&others, live[i], settings_get(&before->options, live[i]), update->arena);
    }
    if (settings_same(&before->options, &others)) {
        return STATUS_OK;
    }
    return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                         "Only the size and limits of the root disk \"%s\" can be changed while the instance runs",
                         after->name);
}

/* ---- 2. the check, which has no effect ---- */

/* A refusal is left to the commit, which alone knows whether an earlier attempt of this call has succeeded. */
static int read_plan(struct sql *sql, void *ud, struct error *err)
{
    struct instance_update *update = ud;
    if (begin_plan(sql, update, &update->checked, err) != STATUS_OK ||
        instance_agent_spec(sql, update->checked.before, update->arena, &update->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    update->is_admitted = complete_plan(sql, update, &update->checked, ERROR_IGNORED) == STATUS_OK;
    return STATUS_OK;
}

/* A new leader may not have heard of a start yet, so only the host can confirm that the instance is stopped. */
static void ask_whether_running(struct instance_update *update)
{
    const struct instance *instance = update->checked.before;
    Covey__V1__InstanceState *state = NULL;
    if (!member_online(the_daemon, instance->member)) {
        update->contact = HOST_OFFLINE;
        update->is_running = power_should_run(instance->power.state) || power_awaits_exit(instance->power.state);
        return;
    }
    update->is_running =
        code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL));
    if (update->is_running) {
        update->contact = member_connected(instance->member) ? HOST_ANSWERS : HOST_SILENT;
        return;
    }
    const bool answers = agent_get_instance_state(to_agent(instance->member, update->arena, INSTANCE_STATE_WAIT_MS),
                                                  update->spec, &state, ERROR_IGNORED) == STATUS_OK;
    update->contact = answers ? HOST_ANSWERS : HOST_SILENT;
    update->is_running = answers && code_alive(state->status_code);
}

static bool concerns_host(const struct instance_update *update)
{
    const struct change_plan *plan = &update->checked;
    return update->is_admitted && check_root_while_running(update, plan, ERROR_IGNORED) == STATUS_OK &&
           change_parts(&plan->before->expanded, &plan->after->expanded) != 0;
}

/* Plans again after the wait, because the jobs that were ahead may have changed the instance. The request may then
 * affect a disk after all, which needs the stronger claim. */
static int claim_instance(struct instance_update *update, struct job **job, struct error *err)
{
    const struct change_plan *plan = &update->checked;
    enum job_kind claimed = JOB_UPDATE;
    do {
        job_end(job);
        claimed = change_job_kind(&plan->before->expanded, &plan->after->expanded);
        if (job_begin_one(claimed, plan->before->id, JOB_WAIT_USER, job, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, update, NULL, ERROR_IGNORED) != STATUS_OK) {
            update->is_admitted = false;
        }
    } while (claimed != JOB_UPDATE && update->is_admitted &&
             change_job_kind(&plan->before->expanded, &plan->after->expanded) == JOB_UPDATE);
    return STATUS_OK;
}

/* The caller ends *job, after a failure too. */
static int check_with_host(struct instance_update *update, struct job **job, struct error *err)
{
    const struct change_plan *plan = &update->checked;
    if (claim_instance(update, job, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!update->is_admitted) {
        return STATUS_OK;
    }
    ask_whether_running(update);
    if (update->contact == HOST_OFFLINE) {
        const struct device_set changed =
            devices_changed(&plan->before->expanded.devices, &plan->after->expanded.devices, update->arena);
        return instance_nics_check(&changed, err);
    }
    if (check_root_while_running(update, plan, err) != STATUS_OK ||
        change_check_instance(plan->before, &plan->after->expanded, update->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("change:checked");
    /* Outside systems get a new NIC before a running guest can ask them for its address. */
    return instance_nics_propose(plan->before, plan->after, &update->hwaddrs, update->arena, err);
}

/* ---- 3. the commit ---- */

/* Removes the names of removed devices. A later NIC of the same name keeps the MAC address, and so its leases. */
static void forget_removed_devices(const struct change_plan *plan, struct arena *arena)
{
    static const char *const keys[] = {"name", "host_name"};
    const struct device_set *former = &plan->before->expanded.devices;
    for (size_t i = 0; i < former->count; i++) {
        const char *name = former->items[i].name;
        if (devices_find(&plan->after->expanded.devices, name) != NULL) {
            continue;
        }
        for (size_t k = 0; k < countof(keys); k++) {
            settings_set(&plan->after->own.config, arena_printf(arena, "volatile.%s.%s", name, keys[k]), NULL, arena);
        }
    }
}

static int update_volatile_keys(struct sql *sql, const struct instance_update *update, const struct change_plan *plan,
                                struct error *err)
{
    struct instance *after = plan->after;
    changes_apply(&after->own.config, &update->hwaddrs, update->arena);
    forget_removed_devices(plan, update->arena);
    if (guest_begins_anew(&plan->before->expanded, &after->expanded)) {
        guest_renew_id(&after->own.config, update->arena);
    }
    return instance_fill_volatile(sql, &after->own, &after->expanded.devices, update->arena, err);
}

int instance_store_profiles(struct sql *sql, const struct instance *instance, const int64_t *ids, size_t count,
                            struct error *err)
{
    if (count == instance->profile_count &&
        (count == 0 || memcmp(ids, instance->profile_ids, count * sizeof *ids) == 0)) {
        return STATUS_OK;
    }
    int status = sql_exec(sql, err, "DELETE FROM instances_profiles WHERE instance_id = ?1", "i", instance->id);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = sql_exec(sql, err,
                          "INSERT INTO instances_profiles (instance_id, profile_id, apply_order) VALUES (?1, ?2, ?3)",
                          "iii", instance->id, ids[i], (int64_t)i + 1);
    }
    return status;
}

static int store_instance(struct sql *sql, const struct change_plan *plan, struct arena *arena, struct error *err)
{
    const struct instance *after = plan->after;
    if (sql_exec(sql, err, "UPDATE instances SET description = ?2, ephemeral = ?3, architecture = ?4 WHERE id = ?1",
                 "isii", after->id, after->description, (int64_t)after->ephemeral, after->architecture) != STATUS_OK ||
        instance_store_profiles(sql, plan->before, after->profile_ids, after->profile_count, err) != STATUS_OK ||
        spec_store(sql, "instance", after->id, &after->own, arena, err) != STATUS_OK ||
        disks_store(sql, after->id, &after->expanded.devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_nics_hook(sql, NIC_CHANGE, after->id, err);
}

static int write_update(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct instance_update *update = ud;
    struct change_plan plan = {0};
    if (begin_plan(sql, update, &plan, err) != STATUS_OK || complete_plan(sql, update, &plan, err) != STATUS_OK ||
        check_root_while_running(update, &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *before = plan.before, *after = plan.after;
    /* With the items of a change that no host has checked, a start can fall back on the former values. */
    const bool needs_items = update->is_running || update->contact == HOST_OFFLINE;
    if (update_volatile_keys(sql, update, &plan, err) != STATUS_OK ||
        (update->contact != HOST_ANSWERS && pending_add_missed(sql, before, plan.after, err) != STATUS_OK) ||
        own_change_begin(sql, &update->change, before, update->arena, err) != STATUS_OK ||
        store_instance(sql, &plan, update->arena, err) != STATUS_OK ||
        own_change_end(sql, &update->change, &after->expanded, needs_items, update->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (update->is_running) {
        guest_emit_keys(update->project, after->name, &before->expanded.config, &after->expanded.config);
    }
    update->stored = plan;
    return STATUS_OK;
}

static void emit_updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    const struct instance_update *update = work;
    instance_event("instance-updated", update->checked.before, rpc_caller(call), NULL);
}

/* ---- the operation of a full update ---- */

static int run_operation(struct op *op, struct error *err)
{
    const Covey__V1__UpdateInstanceRequest *request =
        (const Covey__V1__UpdateInstanceRequest *)op_request(op, &covey__v1__update_instance_request__descriptor, err);
    struct instance *instance = NULL;
    if (request == NULL) {
        return (int)err->code;
    }
    const int status = instance_find(request->project, request->name, op_arena(op), &instance, NULL, err);
    if (status == STATUS_OK) {
        instance_event("instance-updated", instance, op_requestor(op), NULL);
        guest_follow_socket(request->project, request->name);
    }
    return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* it was deleted after the update */
}

static const struct op_kind update_kind = {
    .type = KIND_UPDATE, .description = "Updating instance", .class = OP_TASK, .run = run_operation};

void update_register(void)
{
    op_register(&update_kind);
}

static int write_with_operation(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    return write_update(sql, ud, NULL, err);
}

/* With `commits`, the transaction that inserts the operation stores the change too. */
static int create_operation(struct rpc_call *call, struct instance_update *update, bool commits,
                            Covey__V1__Operation **operation, struct error *err)
{
    Covey__V1__UpdateInstanceRequest stored = COVEY__V1__UPDATE_INSTANCE_REQUEST__INIT;
    stored.name = update->request->name;
    stored.project = (char *)update->project;
    struct op_spec op = {.kind = &update_kind,
                         .project = update->project,
                         .member =
                             update->contact == HOST_OFFLINE ? daemon_id(the_daemon) : update->checked.before->member,
                         .resources_json = instance_resources(update->arena, update->project, stored.name),
                         .request = &stored.base,
                         .prepare = commits ? write_with_operation : NULL,
                         .ud = update};
    return op_create(call, &op, operation, err);
}

/* ---- 4. the host applies the change ---- */

/* The reconciler finishes what this leaves pending. */
static int commit_and_apply(struct rpc_call *call, struct instance_update *update, struct job **job, struct error *err)
{
    const struct change_kind kind = {
        .step = update_step, .write = write_update, .tell = update->request->update_mask != NULL ? emit_updated : NULL};
    bool is_repeated = false;
    if (change_write(call, &kind, update, NULL, &is_repeated, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_repeated) {
        job_end(job);
        return own_change_resume(call, update->checked.before, err);
    }
    if (update->contact == HOST_OFFLINE) {
        if (update->change.after != NULL) {
            rpc_warn(call,
                     "The change is saved, but is not in effect yet. Member %s is offline, and will check and apply it "
                     "when it returns.",
                     update->change.after->member_name);
        }
        return STATUS_OK;
    }
    if (*job == NULL) { /* a concurrent request may have made the change one that concerns the host */
        return update->change.after != NULL ? apply_wait(call, &update->change.after, 1, err) : STATUS_OK;
    }
    if (own_change_apply(call, &update->change, err) != STATUS_OK) {
        emit_updated(call, update, NULL); /* readers may have seen the change */
        return (int)err->code;
    }
    return STATUS_OK;
}

/* An update with a mask is complete with the response. A full update has an operation, which begins only after the
 * change is in effect if the host may refuse it. */
static int make_change(struct rpc_call *call, struct instance_update *update, struct job **job,
                       Covey__V1__Operation **operation, struct error *err)
{
    const bool has_operation = update->request->update_mask == NULL;
    if (has_operation && *job == NULL && update->checked.before->pending == 0) {
        const int status = create_operation(call, update, true, operation, err);
        if (status == STATUS_OK || err->cause != CAUSE_ETAG || !own_change_was_written(call, update_step, NULL)) {
            return status;
        }
        *err = (struct error)ERROR_INIT; /* an earlier attempt of this call has changed the ETag */
    }
    if (commit_and_apply(call, update, job, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!has_operation) {
        guest_follow_socket(update->project, update->request->name);
        return STATUS_OK;
    }
    if (create_operation(call, update, false, operation, err) != STATUS_OK) {
        return error_prefix(err, "The change is saved, but has no operation");
    }
    return STATUS_OK;
}

/* ---- the request ---- */

static void report_sharing(struct rpc_call *call, const struct change_plan *plan)
{
    const struct instance *after = plan->after;
    const struct disk_user user = {after->id, after->project_id, after->member};
    struct device_set added = {};
    for (size_t i = 0; i < after->expanded.devices.count; i++) {
        const struct device_settings *disk = &after->expanded.devices.items[i];
        if (disk_volume(disk) == DISK_UNBOUND) {
            *devices_add(&added, disk->name, rpc_arena(call)) = *disk;
        }
    }
    const char *text = namesakes_describe_sharing(&user, &added, rpc_arena(call));
    if (text != NULL) {
        rpc_warn(call, "%s", text);
    }
}

static int run_update(struct rpc_call *call, struct instance_update *update, Covey__V1__Operation **operation,
                      struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, update, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t id = update->checked.before->id;
    AUTO(job_end) struct job *job = NULL;
    ask_whether_running(update);
    int status = concerns_host(update) ? check_with_host(update, &job, err) : STATUS_OK;
    const bool was_claimed = job != NULL;
    if (status == STATUS_OK) {
        status = make_change(call, update, &job, operation, err);
    }
    if (was_claimed) {
        instance_nics_publish(id); /* after a failure, this withdraws the proposed NICs */
        job_end(&job);
    }
    if (status != STATUS_OK) {
        return status;
    }
    const struct change_plan *plan = &update->stored;
    if (plan->count == 0) {
        return ovn_wait_for_instance(id, NULL, NULL, err);
    }
    report_sharing(call, plan);
    return ovn_wait_for_instance(id, &plan->before->expanded, &plan->after->expanded, err);
}

int update_instance(struct rpc_call *call, const Covey__V1__UpdateInstanceRequest *request,
                    Covey__V1__UpdateInstanceResponse **response, struct error *err, void *ud)
{
    struct instance_update update = {.request = request,
                                     .project = project_or_default(request->project),
                                     .admin = !rpc_caller(call)->restricted,
                                     .strict = call_is_strict(call),
                                     .arena = rpc_arena(call)};
    Covey__V1__UpdateInstanceResponse *out = arena_alloc(update.arena, sizeof *out);
    covey__v1__update_instance_response__init(out);
    *response = out;
    if (!str_empty(request->restore)) {
        return instance_restore(call, request, &out->operation, err);
    }
    if (request->disk_only) {
        return error_invalid(err, "disk_only", "disk_only: needs the snapshot to restore in \"restore\"");
    }
    if (admission_check_size(request->n_config, request->devices, request->n_devices, request->n_profiles, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return run_update(call, &update, &out->operation, err);
}
