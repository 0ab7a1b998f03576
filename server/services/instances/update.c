/* Changing configuration, devices, profiles and description. The whole change is one transaction: for a full update (PUT) usually the one that inserts
 * its operation, so that refusals come at once; otherwise a plain one. The instance's host checks the change before it, and applies limits, devices and
 * the size after it (apply/own_change.h). The next start reads the rest. */
#include "handlers.h"
#include "server/services/instances/apply/change_job.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/apply/check.h"
#include "server/services/instances/apply/host_spec.h"
#include "server/services/instances/apply/own_change.h"
#include "server/services/instances/apply/pass.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/policy/protection_record.h"
#include "proto/core/hint.h"
#include "server/core/base/change.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/instances/read/snapshots.h"

#include "server/services/instances/guest/guest_changes.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/services/instances/machines/new_hardware.h"
#include <string.h>

#define UPDATE_STEP "update"

struct work {
    struct arena *arena;
    const Covey__V1__UpdateInstanceRequest *request;
    const char *project;
    bool admin, running;
    struct settings hwaddrs;           /* of new NICs, as outside systems were told */
    struct own_change change;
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
    forget_devices(&plan->instance->expanded.devices, &plan->expanded.devices, &plan->next.config, work->arena);
    if (guest_begins_anew(&plan->instance->expanded, &plan->expanded)) {
        guest_renew_id(&plan->next.config, work->arena);
    }
    if (own_change_begin(sql, &work->change, plan->instance, work->arena, err) != STATUS_OK ||
        instance_fill_volatile(sql, &plan->next, &plan->expanded.devices, work->arena, err) != STATUS_OK ||
        store_row(sql, work, plan->instance, err) != STATUS_OK ||
        instance_store_profiles(sql, plan->instance, plan->profiles, plan->profile_count, err) != STATUS_OK ||
        spec_store(sql, "instance", plan->instance->id, &plan->next, work->arena, err) != STATUS_OK ||
        instance_nics_hook(sql, NIC_CHANGE, plan->instance->id, err) != STATUS_OK ||
        own_change_end(sql, &work->change, &plan->expanded, work->running, work->arena, err) != STATUS_OK) {
        return err->code;
    }
    if (work->running) {
        guest_emit_keys(work->project, plan->instance->name, &plan->instance->expanded.config, &plan->expanded.config);
    }
    work->before = &plan->instance->expanded;
    work->after = &plan->expanded;
    return STATUS_OK;
}

struct planning {
    const struct work *work;
    struct plan plan;
    Covey__Internal__V1__InstanceSpec *spec;
};

static int read_plan(struct sql *sql, void *ud, struct error *err)
{
    struct planning *in = ud;
    if (make_plan(sql, in->work, &in->plan, err) != STATUS_OK) {
        return err->code;
    }
    return instance_agent_spec(sql, in->plan.instance, in->work->arena, &in->spec, err);
}

/* The host agrees; *job claims the instance if the change concerns its host. A plan that fails is for the transaction to refuse, which knows whether
 * this request was done already. */
static int ask_host(struct work *work, struct job **job, struct error *err)
{
    struct planning in = {.work = work};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, &in, NULL, ERROR_IGNORED) != STATUS_OK ||
        change_parts(&in.plan.instance->expanded, &in.plan.expanded) == 0) {
        return STATUS_OK;
    }
    if (job_begin_one(change_job_kind(&in.plan.instance->expanded, &in.plan.expanded), in.plan.instance->id, JOB_WAIT_USER, job, err) != STATUS_OK) {
        return err->code;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, &in, NULL, ERROR_IGNORED) !=
        STATUS_OK) { /* whoever held it may have changed it */
        return STATUS_OK;
    }
    struct instance next = *in.plan.instance;
    next.own = in.plan.next;
    next.expanded = in.plan.expanded;
    /* The operation that held it may have started or stopped it. */
    work->running = code_alive(instance_live_status(in.plan.instance, in.spec, work->arena));
    if ((work->running && check_live(&in.plan.instance->expanded, &next.expanded, work->arena, err) != STATUS_OK) ||
        change_check_instance(in.plan.instance, &next.expanded, work->arena, err) != STATUS_OK) {
        return err->code;
    }
    crash_point("change:checked");
    /* Outside systems get a new NIC before a running guest can ask them for its address. */
    return instance_nics_propose(in.plan.instance, &next, &work->hwaddrs, work->arena, err);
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

static int create_operation(struct rpc_call *call, struct work *work, bool stores, Covey__V1__UpdateInstanceResponse *out, struct error *err)
{
    Covey__V1__UpdateInstanceRequest stored = COVEY__V1__UPDATE_INSTANCE_REQUEST__INIT;
    stored.name = work->request->name;
    stored.project = (char *)work->project;
    struct op_spec op = {.kind = &update_kind,
                         .project = work->project,
                         .member = work->instance->member,
                         .resources_json = instance_resources(work->arena, work->project, stored.name),
                         .request = &stored.base,
                         .prepare = stores ? update_prepare : NULL,
                         .ud = work};
    return op_create(call, &op, &out->operation, err);
}

/* The reconciler finishes what this leaves pending. */
static int store_and_apply(struct rpc_call *call, struct work *work, struct job **job, struct error *err)
{
    const struct change_kind kind = {.step = UPDATE_STEP, .write = update_write, .tell = work->request->update_mask != NULL ? updated : NULL};
    bool replayed = false;
    if (change_write(call, &kind, work, NULL, &replayed, err) != STATUS_OK) {
        return err->code;
    }
    if (replayed) {
        job_end(job);
        return own_change_resume(call, work->instance, err);
    }
    if (*job == NULL) { /* a concurrent request has made the change one that concerns the host */
        return work->change.after != NULL ? apply_wait(call, &work->change.after, 1, err) : STATUS_OK;
    }
    if (own_change_apply(call, &work->change, err) != STATUS_OK) { /* readers may have seen the change */
        updated(call, work, NULL);
        return err->code;
    }
    return STATUS_OK;
}

/* A merge is done with the answer, a full update by an operation. If the host may fail, that operation begins only after the change is in effect. */
static int store_change(struct rpc_call *call, struct work *work, struct job **job, Covey__V1__UpdateInstanceResponse *out, struct error *err)
{
    const bool merges = work->request->update_mask != NULL;
    if (!merges && *job == NULL && work->instance->pending == 0) {
        const int status = create_operation(call, work, true, out, err);
        if (status == STATUS_OK || err->cause != CAUSE_ETAG || !own_change_was_written(call, UPDATE_STEP, NULL)) {
            return status;
        }
        *err = (struct error)ERROR_INIT; /* an earlier attempt of this call has changed the ETag */
    }
    if (store_and_apply(call, work, job, err) != STATUS_OK) {
        return err->code;
    }
    if (merges) {
        guest_follow_socket(work->project, work->request->name);
        return STATUS_OK;
    }
    return create_operation(call, work, false, out, err) == STATUS_OK ? STATUS_OK : error_prefix(err, "The change is saved, but has no operation");
}

int update_instance(struct rpc_call *call, const Covey__V1__UpdateInstanceRequest *request,
                    Covey__V1__UpdateInstanceResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct work work = {.arena = arena, .request = request, .project = project_or_default(request->project),
                        .admin = !rpc_caller(call)->restricted};
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    AUTO(job_end) struct job *job = NULL;
    Covey__V1__UpdateInstanceResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__update_instance_response__init(out);
    *response = out;
    if (!str_empty(request->restore)) {
        return instance_restore(call, request, &out->operation, err);
    }
    if (request->disk_only) {
        return error_invalid(err, "disk_only", "disk_only: needs the snapshot to restore in \"restore\"");
    }
    if (admission_check_size(request->n_config, request->devices, request->n_devices, request->n_profiles, err) != STATUS_OK ||
        instance_find(work.project, request->name, arena, &instance, &spec, err) != STATUS_OK ||
        instance_reachable(instance, err) != STATUS_OK) {
        return err->code;
    }
    work.instance = instance;
    work.running = code_alive(instance_live_status(instance, spec, arena));
    int status = ask_host(&work, &job, err);
    const bool held = job != NULL;
    if (status == STATUS_OK) {
        status = store_change(call, &work, &job, out, err);
    }
    if (held) {
        instance_nics_publish(instance->id);
        job_end(&job);
    }
    return status == STATUS_OK ? ovn_wait_for_instance(instance->id, work.before, work.after, err) : status;
}

void update_register(void)
{
    op_register(&update_kind);
}
