/* Changing configuration, devices, profiles and description. The whole change is one transaction: for a full update (PUT) the one that inserts its
 * operation, so that refusals come at once; for a merge (PATCH) a plain one. Before it, the instance's host judges the change, puts limits in force and
 * gives a running instance its devices (apply.h), all or nothing; the rest is read by the next start. */
#include "handlers.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/change/apply.h"
#include "server/services/instances/change/apply_order.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/policy/protection_record.h"
#include "proto/core/hint.h"
#include "server/core/base/change.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/core/base/repair_round.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/instances/read/snapshots.h"

#include "server/services/instances/guest/guest_changes.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/services/instances/machines/new_hardware.h"
#include <stdatomic.h>
#include <string.h>

struct work {
    struct arena *arena;
    const Covey__V1__UpdateInstanceRequest *request;
    const char *project;
    bool admin, running;
    uint64_t changing; /* the member on which the change has begun (apply_order.h), or 0 */
    struct settings decided;           /* by its host */
    struct settings hwaddrs;           /* of new NICs, as outside systems were told */
    bool followed;                     /* it has the new devices already */
    const struct spec *before, *after; /* expanded, of a change that was made */
    const struct instance *instance;
};

void instance_keep_volatile(const struct settings *old, struct settings *next, struct arena *arena)
{
    settings_set(next, PROTECTION_RECORD_KEY, protection_record_without_cluster(settings_get(next, PROTECTION_RECORD_KEY), arena), arena);
    for (size_t i = 0; i < old->count; i++) {
        const char *key = old->items[i].key;
        bool ids = str_prefix(key, "volatile.idmap.") || strcmp(key, "volatile.last_state.idmap") == 0;
        if (ids || str_eq(key, PROTECTION_RECORD_KEY) || str_eq(key, "volatile.last_state.readonly") || str_prefix(key, "volatile.vm.") || strcmp(key, "volatile.uuid") == 0 || strcmp(key, "volatile.container.oci") == 0) {
            settings_set(next, key, old->items[i].value, arena);
        }
    }
    settings_set(next, QUOTA_LEFT, settings_get(old, QUOTA_LEFT), arena);
    machine_keep_hardware_keys(old, next, arena);
}

/* Everything of a running instance changes at once or with its next start, but its root disk: of that only the size and the limits. */
static int check_live(const struct spec *old, const struct spec *next, struct arena *arena, struct error *err)
{
    const struct device_settings *before = root_device(&old->devices), *now = root_device(&next->devices);
    struct settings same = {0};
    if (before == NULL || now == NULL) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < now->options.count; i++) {
        settings_set(&same, now->options.items[i].key, now->options.items[i].value, arena);
    }
    static const char *const live[] = {"size", "limits.read", "limits.write", "limits.max"};
    for (size_t i = 0; i < sizeof live / sizeof *live; i++) {
        settings_set(&same, live[i], settings_get(&before->options, live[i]), arena);
    }
    return settings_same(&before->options, &same)
               ? STATUS_OK
               : error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                           "Only the size and limits of the root disk \"%s\" can be changed while the instance runs", now->name);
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

static int store_row(struct sql *sql, const struct work *work, const struct instance *instance, struct error *err)
{
    const Covey__V1__UpdateInstanceRequest *request = work->request;
    const Google__Protobuf__FieldMask *mask = request->update_mask;
    int64_t architecture = instance->architecture;
    if (mask_has(mask, "architecture") && !str_empty(request->architecture) &&
        (architecture = architecture_id(request->architecture)) == 0) {
        error_invalid(err, "architecture", "Architecture isn't supported: \"%.64s\"",
                         request->architecture);
        return architecture_hint(err);
    }
    const char *description = mask_has(mask, "description") ? request->description : instance->description;
    return sql_exec(sql, err, "UPDATE instances SET description = ?2, ephemeral = ?3, architecture = ?4 WHERE id = ?1",
                    "isii", instance->id, description,
                    (int64_t)(mask_has(mask, "ephemeral") ? request->ephemeral : instance->ephemeral), architecture);
}

/* The instance as it is and as it will be. Writes nothing. */
struct plan {
    struct instance *instance;
    struct spec next, expanded;
    int64_t *profiles;
    size_t profile_count;
};

static int plan_profiles(struct sql *sql, const struct work *work, struct plan *plan, struct error *err)
{
    const Covey__V1__UpdateInstanceRequest *request = work->request;
    const struct instance *instance = plan->instance;
    plan->profiles = arena_alloc(work->arena, (INSTANCE_PROFILES_MAX + 1) * sizeof *plan->profiles);
    if (mask_has(request->update_mask, "profiles")) {
        plan->profile_count = request->n_profiles;
        return profiles_resolve(sql, instance->project_id, request->profiles, request->n_profiles, plan->profiles, err);
    }
    plan->profile_count = instance->profile_count;
    if (instance->profile_count > 0) {
        memcpy(plan->profiles, instance->profile_ids, instance->profile_count * sizeof *plan->profiles);
    }
    return STATUS_OK;
}

static int make_plan(struct sql *sql, const struct work *work, struct plan *plan, struct error *err)
{
    const Covey__V1__UpdateInstanceRequest *request = work->request;
    struct arena *arena = work->arena;
    *plan = (struct plan){0};
    if (instance_load(sql, work->project, request->name, arena, &plan->instance, err) != STATUS_OK) {
        return err->code;
    }
    const struct instance *instance = plan->instance;
    struct spec *next = &plan->next, *expanded = &plan->expanded;
    if (instance->phase != PHASE_CREATED) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION, "Instance is busy running a \"%s\" operation",
                             instance->phase == PHASE_CREATING ? "create" : "delete");
    }
    if (!str_empty(request->if_match) &&
        etag_check(request->if_match, instance_etag(instance, arena), err) != STATUS_OK) {
        return err->code;
    }
    if (request->update_mask != NULL) {
        spec_overlay(next, &instance->own, arena);
        mask_remove_devices(request->update_mask, &next->devices, arena);
    }
    settings_from_map(&next->config, request->config, request->n_config, arena);
    devices_from_map(&next->devices, request->devices, request->n_devices, arena);
    /* A client that refreshes a copy sends the configuration of the original, with its uuid and MAC addresses. */
    const char *uuid = settings_get(&next->config, "volatile.uuid");
    if (uuid != NULL && !str_eq(uuid, instance_uuid(instance)) &&
        instance_keep_own_macs(sql, instance->id, &instance->own.config, &next->config, arena, err) != STATUS_OK) {
        return err->code;
    }
    if (plan_profiles(sql, work, plan, err) != STATUS_OK) {
        return err->code;
    }
    struct instance changed = *instance;
    changed.own = *next;
    changed.profile_ids = plan->profiles;
    changed.profile_count = plan->profile_count;
    const struct admission admission = {.change = "instance update", .now = instance, .next = &changed, .admin = work->admin};
    if (admission_check(sql, &admission, arena, err) != STATUS_OK) {
        return err->code;
    }
    *next = changed.own;
    *expanded = changed.expanded;
    return work->running ? check_live(&instance->expanded, expanded, arena, err) : STATUS_OK;
}

/* What was decided for devices that are no longer there. Another NIC of that name keeps the hardware address, and so its leases. */
static void forget_devices(const struct device_set *before, const struct device_set *after, struct settings *config,
                           struct arena *arena)
{
    static const char *const keys[] = {"name", "host_name"};
    for (size_t i = 0; i < before->count; i++) {
        for (size_t k = 0; k < sizeof keys / sizeof *keys && devices_find(after, before->items[i].name) == NULL; k++) {
            settings_set(config, arena_printf(arena, "volatile.%s.%s", before->items[i].name, keys[k]), NULL, arena);
        }
    }
}

static int update(struct sql *sql, struct work *work, struct error *err)
{
    struct plan *plan = arena_alloc(work->arena, sizeof *plan);
    if (make_plan(sql, work, plan, err) != STATUS_OK) {
        return err->code;
    }
    changes_apply(&plan->next.config, &work->hwaddrs, work->arena);
    changes_apply(&plan->next.config, &work->decided, work->arena);
    forget_devices(&plan->instance->expanded.devices, &plan->expanded.devices, &plan->next.config, work->arena);
    if (guest_begins_anew(&plan->instance->expanded, &plan->expanded)) {
        guest_renew_id(&plan->next.config, work->arena);
    }
    const char *follows = NULL; /* spec_store() deletes the key */
    if ((plan->instance->pending && (work->followed ? guest_devices_followed(sql, plan->instance, work->arena, err)
                                                    : guest_devices_read_mark(sql, plan->instance->id, work->arena, &follows, err)) != STATUS_OK) ||
        instance_fill_volatile(sql, &plan->next, &plan->expanded.devices, work->arena, err) != STATUS_OK ||
        store_row(sql, work, plan->instance, err) != STATUS_OK ||
        instance_store_profiles(sql, plan->instance, plan->profiles, plan->profile_count, err) != STATUS_OK ||
        spec_store(sql, "instance", plan->instance->id, &plan->next, work->arena, err) != STATUS_OK ||
        (follows != NULL && config_put(sql, plan->instance->id, FOLLOWS_KEY, follows, err) != STATUS_OK) ||
        instance_nics_hook(sql, NIC_CHANGE, plan->instance->id, err) != STATUS_OK) {
        return err->code;
    }
    if (work->running) {
        guest_emit_keys(work->project, plan->instance->name, &plan->instance->expanded.config, &plan->expanded.config);
        guest_emit_devices(work->project, plan->instance->name, &plan->instance->expanded.devices, &plan->expanded.devices);
    }
    work->before = &plan->instance->expanded;
    work->after = &plan->expanded;
    return STATUS_OK;
}

struct planning {
    const struct work *work;
    struct plan plan;
    Covey__Internal__V1__InstanceSpec *spec; /* as it will be, for its host */
};

static int read_plan(struct sql *sql, void *ud, struct error *err)
{
    struct planning *in = ud;
    if (make_plan(sql, in->work, &in->plan, err) != STATUS_OK) {
        return err->code;
    }
    struct instance next = *in->plan.instance;
    next.expanded = (struct spec){0};
    spec_overlay(&next.expanded, &in->plan.expanded, in->work->arena);
    changes_apply(&next.expanded.config, &in->work->hwaddrs, in->work->arena);
    return instance_agent_spec(sql, &next, in->work->arena, &in->spec, err);
}

/* Until the devices are stored, or taken back. */
static int note_follows(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return guest_devices_mark(sql, *(const int64_t *)ud, NULL, err);
}

/* Outside systems get a new NIC before a running guest can ask them for its address. */
static int propose_nics(struct work *work, struct planning *in, struct error *err)
{
    struct instance next = *in->plan.instance;
    next.own = in->plan.next;
    next.expanded = in->plan.expanded;
    const int status = instance_nics_propose(in->plan.instance, &next, &work->hwaddrs, work->arena, err);
    if (status != STATUS_OK || work->hwaddrs.count == 0) {
        return status;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, in, NULL, err);
}

/* The host agrees, and a running instance has its new limits and devices; *held: the instance that *job has claimed. A plan that fails is for the transaction
 * to refuse, which knows whether this request was done already. */
static int ask_host(struct work *work, int64_t *held, struct job **job, struct error *err)
{
    struct planning in = {.work = work};
    *held = 0;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, &in, NULL, ERROR_IGNORED) != STATUS_OK ||
        (!apply_needed(&in.plan.instance->expanded, &in.plan.expanded) &&
         !apply_follows(&in.plan.instance->expanded, &in.plan.expanded))) {
        return STATUS_OK;
    }
    int64_t id = in.plan.instance->id;
    if (job_begin_one(JOB_UPDATE, id, JOB_WAIT_USER, job, err) != STATUS_OK) {
        return err->code;
    }
    *held = id;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, &in, NULL, ERROR_IGNORED) !=
        STATUS_OK) { /* whoever held it may have changed it */
        return STATUS_OK;
    }
    const struct spec *before = &in.plan.instance->expanded, *next = &in.plan.expanded;
    /* The operation that held it may have started or stopped it. */
    work->running = code_alive(instance_live_status(in.plan.instance, in.spec, work->arena));
    if (work->running && check_live(before, next, work->arena, err) != STATUS_OK) {
        return err->code;
    }
    work->changing = in.plan.instance->member;
    apply_order_begin_change(work->changing);
    if (apply_needed(before, next) &&
        apply_instance(in.plan.instance, next, &work->decided, work->arena, err) != STATUS_OK) {
        return err->code;
    }
    if (propose_nics(work, &in, err) != STATUS_OK) {
        return err->code;
    }
    if (!work->running || !apply_follows(before, next)) {
        return apply_growth(in.plan.instance, next, work->arena, err);
    }
    if (daemon_write(the_daemon, NULL, note_follows, &id, NULL, NULL, NULL, err) != STATUS_OK) {
        return err->code;
    }
    work->followed = true; /* also when its answer does not come */
    const int status = apply_devices(in.plan.instance, in.spec, &work->decided, work->arena, err);
    crash_point("update:followed");
    return status == STATUS_OK ? apply_growth(in.plan.instance, next, work->arena, err) : status;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return update(sql, ud, err);
}

static void updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    instance_event("instance-updated", ((const struct work *)work)->instance, rpc_caller(call), NULL);
}

static int update_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    return update(sql, ud, err);
}

struct decision {
    int64_t instance;
    struct settings keys;
    const struct spec *applied;
    struct arena *arena;
};

static int store_decision(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct decision *in = ud;
    struct instance *now = NULL;
    (void)result;
    /* If a profile has changed the devices again meanwhile, the instance stays marked. */
    if (instance_load_id(sql, in->instance, in->arena, &now, err) != STATUS_OK ||
        (!apply_follows(in->applied, &now->expanded) && guest_devices_followed(sql, now, in->arena, err) != STATUS_OK)) {
        return err->code;
    }
    for (size_t i = 0; i < in->keys.count; i++) {
        if (config_put(sql, in->instance, in->keys.items[i].key, in->keys.items[i].value, err) != STATUS_OK) {
            return err->code;
        }
    }
    return STATUS_OK;
}

int instance_follow_devices(const char *project, const char *name, struct arena *arena, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct settings keys = {0};
    int status = instance_find(project, name, arena, &instance, &spec, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (code_alive(instance_live_status(instance, spec, arena)) &&
        apply_devices(instance, spec, &keys, arena, err) != STATUS_OK) {
        return err->code;
    }
    struct decision in = {.instance = instance->id, .keys = keys, .applied = &instance->expanded, .arena = arena};
    return changes_apply(&instance->own.config, &keys, arena) || instance->pending
               ? daemon_write(the_daemon, NULL, store_decision, &in, NULL, NULL, NULL, err)
               : STATUS_OK;
}

/* ---- devices that were left for later: by a former leader, or because the instance was busy ---- */

static atomic_bool follows_noted;

void instance_follow_profiles(const struct instance *instance, struct arena *arena)
{
    instance_nics_publish(instance->id);
    /* A start that has not begun yet reads the changed profile, and one that has ended shows as running. */
    AUTO(job_end) struct job *job = job_try(JOB_INSPECT, instance->id);
    const int64_t code = instance_status(the_daemon, instance->member, instance->project, instance->name, NULL);
    if (job != NULL && !code_alive(code) && code != CODE_ERROR) {
        return;
    }
    job_end(&job);
    struct error err = ERROR_INIT;
    int64_t id = instance->id;
    int status = STATUS_UNAVAILABLE;
    if (code != CODE_ERROR && job_begin_one(JOB_UPDATE, id, JOB_WAIT_USER, &job, ERROR_IGNORED) == STATUS_OK) {
        status = instance_follow_devices(instance->project, instance->name, arena, &err);
        job_end(&job);
    }
    /* The instance is busy or its member is unreachable, so the sweep gives it the devices later. */
    if ((status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED) &&
        (status = daemon_write(the_daemon, NULL, note_follows, &id, NULL, NULL, NULL, &err)) == STATUS_OK) {
        atomic_store(&follows_noted, true);
    }
    if (status != STATUS_OK) {
        log_warn("profile.devices", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, err.text);
    }
}

struct unsettled {
    struct arena arena;
    struct unsettled_one {
        int64_t id;
        uint64_t member;
        const char *project, *name;
    } * items;
    size_t count;
};

static int read_unsettled(struct sql *sql, void *ud, struct error *err)
{
    struct unsettled *in = ud;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT i.id, i.node_id, p.name, i.name FROM instances_config c JOIN instances i"
                                   " ON i.id = c.instance_id JOIN projects p ON p.id = i.project_id"
                                   " WHERE c.key = '" FOLLOWS_KEY "'",
                                   "");
    while (sql_next(s)) {
        in->items = arena_grow(&in->arena, in->items, in->count, sizeof *in->items);
        in->items[in->count++] =
            (struct unsettled_one){sql_int(s, 0), (uint64_t)sql_int(s, 1), arena_strdup(&in->arena, sql_text(s, 2)),
                                   arena_strdup(&in->arena, sql_text(s, 3))};
    }
    return sql_done(s, err);
}

static bool settle(const struct unsettled_one *one, struct arena *arena)
{
    struct error err = ERROR_INIT;
    AUTO(job_end) struct job *job = member_online(the_daemon, one->member) ? job_try(JOB_UPDATE, one->id) : NULL;
    if (job == NULL) {
        return false;
    }
    const int status = instance_follow_devices(one->project, one->name, arena, &err);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        log_info("instance.devices", "instance=%s project=%s error=\"%s\"", one->name, one->project, err.text);
        scheduler_fail_instance(one->project, one->name, &err);
    }
    return status == STATUS_OK || status == STATUS_NOT_FOUND;
}

void instances_settle_devices(void)
{
    static uint64_t settled; /* the repair round in which all was done; of the sweep's thread */
    const uint64_t repair = repair_round(the_daemon);
    struct unsettled in = {0};
    if (atomic_exchange(&follows_noted, false)) {
        settled = 0;
    }
    if (repair == 0 || repair == settled) {
        return;
    }
    arena_init(&in.arena);
    bool done = scheduler_read(DB_LINEARIZABLE, read_unsettled, &in) == STATUS_OK;
    for (size_t i = 0; i < in.count; i++) {
        done = settle(&in.items[i], &in.arena) && done;
    }
    settled = done ? repair : settled;
    arena_clear(&in.arena);
}

static int update_run(struct op *op, struct error *err)
{
    const Covey__V1__UpdateInstanceRequest *request =
        (const Covey__V1__UpdateInstanceRequest *)op_request(op, &covey__v1__update_instance_request__descriptor, err);
    struct instance *instance = NULL;
    if (request == NULL) {
        return err->code;
    }
    int status = instance_find(request->project, request->name, op_arena(op), &instance, NULL, err);
    if (status == STATUS_OK) {
        instance_event("instance-updated", instance, op_requestor(op), NULL);
        guest_follow_socket(request->project, request->name);
    }
    return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* updated with the operation, deleted since */
}

static const struct op_kind update_kind = {
    .type = KIND_UPDATE, .description = "Updating instance", .class = OP_TASK, .run = update_run};

/* A merge is done with the answer, a full update by an operation. */
static int store_change(struct rpc_call *call, struct work *work, const struct instance *instance,
                        Covey__V1__UpdateInstanceResponse *out, struct error *err)
{
    const Covey__V1__UpdateInstanceRequest *request = work->request;
    if (request->update_mask != NULL) {
        static const struct change_kind merge = {.step = "update", .write = update_write, .tell = updated};
        work->instance = instance;
        if (change_write(call, &merge, work, NULL, NULL, err) != STATUS_OK) {
            return err->code;
        }
        guest_follow_socket(work->project, request->name);
        return STATUS_OK;
    }
    Covey__V1__UpdateInstanceRequest stored = COVEY__V1__UPDATE_INSTANCE_REQUEST__INIT;
    stored.name = request->name;
    stored.project = (char *)work->project;
    struct op_spec op = {.kind = &update_kind,
                         .project = work->project,
                         .member = instance->member,
                         .resources_json = instance_resources(work->arena, work->project, request->name),
                         .request = &stored.base,
                         .prepare = update_prepare,
                         .ud = work};
    if (op_create(call, &op, &out->operation, err) != STATUS_OK) {
        return err->code;
    }
    return STATUS_OK;
}

int update_instance(struct rpc_call *call, const Covey__V1__UpdateInstanceRequest *request,
                    Covey__V1__UpdateInstanceResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct work work = {.arena = arena, .request = request, .project = project_or_default(request->project),
                        .admin = !rpc_caller(call)->restricted};
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int64_t held = 0;
    AUTO(job_end) struct job *job = NULL;
    Covey__V1__UpdateInstanceResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__update_instance_response__init(out);
    *response = out;
    if (!str_empty(request->restore)) {
        return instance_restore(call, request, &out->operation, err);
    }
    if (admission_check_size(request->n_config, request->devices, request->n_devices, request->n_profiles, err) != STATUS_OK ||
        instance_find(work.project, request->name, arena, &instance, &spec, err) != STATUS_OK ||
        instance_reachable(instance, err) != STATUS_OK) {
        return err->code;
    }
    work.running = code_alive(instance_live_status(instance, spec, arena));
    int status = ask_host(&work, &held, &job, err);
    bool may_be_stored = false; /* if it is not, the next leader finds FOLLOWS_KEY and takes the devices back */
    if (status == STATUS_OK) {
        status = store_change(call, &work, instance, out, err);
        may_be_stored = status == STATUS_OK || status == STATUS_UNKNOWN;
    }
    if (work.changing != 0) {
        apply_order_end_change(work.changing);
    }
    if (status != STATUS_OK && held != 0) {
        apply_later(); /* the host may have what was not stored, also when its answer did not come in time */
    }
    if (!may_be_stored && work.followed) {
        struct error undone = ERROR_INIT;
        if (instance_follow_devices(work.project, request->name, arena, &undone) != STATUS_OK) {
            log_warn("instance.devices", "instance=%s error=\"%s\"", request->name, undone.text);
        }
    }
    if (held != 0) {
        instance_nics_publish(held);
        job_end(&job);
    }
    return status == STATUS_OK ? ovn_wait_for_instance(instance->id, work.before, work.after, err) : status;
}

void update_register(void)
{
    op_register(&update_kind);
}
