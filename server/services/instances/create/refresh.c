/* Refreshes an instance from another one, in this cluster or on another server. Its member builds a new root volume
 * beside the present one, so that only differences travel, and fetches the missing snapshots. One transaction switches
 * the instance over. The configuration stays: a client that wants the source's stores it afterwards. Only the size of a
 * machine's root device follows a disk that has grown, and new volumes get their disks (refresh_volumes.h). The
 * instance must be a copy of the source, and not protected. Thread: an operation's. */
#include "refresh.h"
#include "server/cluster/agents.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/quota.h"
#include "server/services/instances/run/halted.h"
#include "server/services/instances/source.h"
#include "server/services/transfer/arrival.h"

#include "copy_source.h"
#include "copy_volumes.h"
#include "migration_volumes.h"
#include "refresh_volumes.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/operations/interrupt.h"
#include "server/model/machines/machine_hardware.h"
#include "server/services/instances/admission/edit_rules.h"
#include "server/services/instances/apply/disk_size.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/transfer/migration.h"
#include "server/services/transfer/source_claim.h"
#include "server/services/volumes/content_change.h"
#include "source_table.h"
#include <string.h>

#define UUID_KEY "volatile.uuid"
#define TARGET_KEY "target" /* in the configuration of the stored request: the row ID of the refreshed instance */

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;

struct refresh {
    struct transfer transfer;
    struct arena *arena;
    const Covey__V1__CreateInstanceRequest *request;
    struct instance *now;
    InstanceSpec *spec;
    struct snapshot *present;
    size_t present_count;
    struct copy_source from; /* in this cluster */
    struct refresh_volumes volumes;
    struct migration_volumes offered; /* by another server */
    int64_t disk_bytes;               /* of a machine's new disk, if its root device is smaller; or 0 */
};

static int read_target(struct sql *sql, void *ud, struct error *err)
{
    struct refresh *in = ud;
    InstanceSpec *target = NULL;
    struct settings stored = {0};
    if (instance_load(sql, in->request->project, in->request->name, in->arena, &in->now, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Another instance may have taken the name while the operation waited for a job or for a leader. */
    settings_from_map(&stored, in->request->config, in->request->n_config, in->arena);
    const char *wanted = settings_get(&stored, TARGET_KEY); /* a request of version 0.5 has none */
    if (wanted != NULL && !str_eq(wanted, arena_printf(in->arena, "%lld", (long long)in->now->id))) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    const struct snapshot_filter filter = {.instance = in->now->id, .operation = ""};
    struct instance there = *in->now;
    there.volume = in->transfer.id;
    if (instance_agent_spec(sql, in->now, in->arena, &in->spec, err) != STATUS_OK ||
        instance_agent_spec(sql, &there, in->arena, &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    root_transfer_to(&in->transfer, in->now, target);
    in->transfer.like = root_volume(in->spec, in->arena);
    return snapshots_load(sql, &filter, in->arena, &in->present, &in->present_count, err);
}

/* The snapshots of a copy have the UUID of the instance that they were taken of. */
static bool has_snapshot_of(const struct snapshot *snapshots, size_t count, const char *uuid, struct arena *arena)
{
    for (size_t i = 0; i < count && uuid != NULL; i++) {
        struct settings was = {0};
        settings_from_map(&was, snapshots[i].was->config, snapshots[i].was->n_config, arena);
        if (str_eq(settings_get(&was, UUID_KEY), uuid)) {
            return true;
        }
    }
    return false;
}

/* `original` is NULL on another server. */
static int guard_target(struct sql *sql, const struct instance *target, const struct instance *original,
                        struct refresh_source source, struct arena *arena, struct error *err)
{
    const struct snapshot_filter filter = {.instance = target->id, .operation = ""};
    struct snapshot *snapshots = NULL;
    size_t count = 0;
    if (data_guard_instance(sql, target->id, LOSS_REFRESH, err) != STATUS_OK ||
        snapshots_load(sql, &filter, arena, &snapshots, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (original != NULL) {
        source.identity = instance_uuid(original);
        source.row = original->id;
    }
    source.has_snapshot |= has_snapshot_of(snapshots, count, source.identity, arena);
    return data_guard_origin(sql, DATA_OF_INSTANCE, target->id, &source, err);
}

static int guard_transfer(struct sql *sql, const struct refresh *in, struct error *err)
{
    const struct refresh_source source = {.identity = in->transfer.identity,
                                          .has_snapshot =
                                              in->transfer.identity == NULL && in->transfer.has_common_snapshot,
                                          .replaces = in->request->source->replace};
    return guard_target(sql, in->now, in->from.instance, source, in->arena, err);
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct refresh *in = ud;
    if (guard_transfer(sql, in, err) != STATUS_OK ||
        (in->disk_bytes > 0 &&
         disk_size_follow(sql, in->now->id, in->disk_bytes, false, in->arena, err) != STATUS_OK) ||
        root_transfer_begin(sql, &in->transfer, in->now, err) != STATUS_OK ||
        new_volumes_record(sql, &in->volumes.set, err) != STATUS_OK ||
        (in->from.instance != NULL &&
         copy_volumes_keep(sql, &in->volumes.set, op_uuid(in->transfer.op), err) != STATUS_OK) ||
        config_put(sql, in->now->id, MACHINE_GENERATION_KEY, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The trigger is set before the files travel. A pushing client reads the configuration once all files have arrived,
     * and stores its own on condition that nothing has changed since. */
    return instance_defer_template(sql, in->now->id, "copy", err);
}

/* Otherwise the restore of an arriving snapshot would attach the original's volumes instead of the copy's own. */
static void keep_volumes_in_snapshot(const struct instance *now, Covey__V1__InstanceSnapshot *was, struct arena *arena)
{
    struct spec own = {0}, expanded = {0};
    devices_from_map(&own.devices, was->devices, was->n_devices, arena);
    devices_from_map(&expanded.devices, was->expanded_devices, was->n_expanded_devices, arena);
    spec_overlay(&expanded, &own, arena); /* another server may offer only the snapshot's own devices */
    const struct spec kept = {.devices = edit_keep_volumes(&now->expanded.devices, &expanded.devices, arena)};
    if (kept.devices.count == 0) {
        return;
    }
    spec_overlay(&own, &kept, arena);
    spec_overlay(&expanded, &kept, arena);
    spec_finish_expansion(&expanded);
    was->devices =
        devices_to_map(&own.devices, &covey__v1__instance_snapshot__devices_entry__descriptor, &was->n_devices, arena);
    was->expanded_devices =
        devices_to_map(&expanded.devices, &covey__v1__instance_snapshot__expanded_devices_entry__descriptor,
                       &was->n_expanded_devices, arena);
}

static int store_volumes(struct sql *sql, const struct refresh *in, struct error *err)
{
    const struct transfer *transfer = &in->transfer;
    struct instance *now = NULL;
    if (refresh_volumes_store(sql, &in->volumes, in->now->id, err) != STATUS_OK ||
        instance_load_id(sql, in->now->id, in->arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        if (transfer->snapshots[i].recorded) {
            keep_volumes_in_snapshot(now, transfer->snapshots[i].was, in->arena);
        }
    }
    return STATUS_OK;
}

static int write_switch(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct refresh *in = ud;
    const struct instance *now = in->now;
    if (guard_transfer(sql, in, err) != STATUS_OK ||
        data_origin_store(sql, DATA_OF_INSTANCE, now->id, in->transfer.identity, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances SET volume = ?3 WHERE id = ?1 AND node_id = ?2", "iis", now->id,
                 (int64_t)now->member, in->transfer.id) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_changes(sql) != 1) {
        return error_set(err, STATUS_ABORTED, "The instance was changed meanwhile");
    }
    if (copy_add(sql, instance_owner(now), VOLUME_ROOT, now->member, in->spec->volume, "", err) != STATUS_OK ||
        store_volumes(sql, in, err) != STATUS_OK ||
        root_transfer_store(sql, &in->transfer, now->id, err) != STATUS_OK ||
        arrival_store(sql, &in->transfer, err) != STATUS_OK ||
        content_change_mark_instance(sql, now->id, err) != STATUS_OK ||
        saved_state_forget(sql, now, err) != STATUS_OK ||
        (in->disk_bytes > 0 && disk_size_follow(sql, now->id, in->disk_bytes, true, in->arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return in->from.instance != NULL ? copy_source_volume_settings(sql, &in->from, now->id, err) : STATUS_OK;
}

static int write_give_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct instance *now = ud;
    const char *trigger = settings_get(&now->own.config, TEMPLATE_TRIGGER);
    if (config_put(sql, now->id, TEMPLATE_TRIGGER, trigger, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copies_give_up(sql, instance_uuid(now), err);
}

/* The request's profiles take precedence, because the client gives them to the instance after the refresh. */
static void override_profiles(const struct refresh *in)
{
    const Covey__V1__StringList *requested = in->request->profiles;
    if (requested != NULL) {
        root_transfer_set_profiles(&in->transfer, requested->values, requested->n_values);
    } else {
        root_transfer_set_profiles(&in->transfer, in->now->profiles, in->now->profile_count);
    }
}

/* The transfer has its source, with all snapshots that are wanted. */
static int transfer_and_switch(struct refresh *in, struct error *err)
{
    struct transfer *transfer = &in->transfer;
    if (source_has_snapshots(in->request->source)) {
        struct transfer_present *present = arena_alloc(in->arena, (in->present_count + 1) * sizeof *present);
        for (size_t i = 0; i < in->present_count; i++) {
            present[i] = (struct transfer_present){in->present[i].id, in->present[i].name, in->present[i].created_ns};
        }
        transfer_skip_present(transfer, present, in->present_count, in->request->source->refresh_exclude_older);
    }
    transfer->arrives = true;
    if (transfer_write(transfer, "refresh", write_begin, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("refresh:begun");
    const bool is_root_first = in->from.instance == NULL; /* another server sends it first */
    if ((!is_root_first && new_volumes_run(&in->volumes.set, err) != STATUS_OK) ||
        transfer_run(transfer, err) != STATUS_OK ||
        (is_root_first && new_volumes_run(&in->volumes.set, err) != STATUS_OK) ||
        root_transfer_discard_state(transfer, in->now, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("refresh:copied");
    /* Another server does not announce the size of its disk. */
    const int64_t received_bytes = disk_size_if_larger(in->now, transfer->member, transfer->volume.target, in->arena);
    in->disk_bytes = received_bytes > 0 ? received_bytes : in->disk_bytes;
    if (op_end_cancellation(transfer->op, err) != STATUS_OK ||
        agent_forget_instance(to_agent_as_leader(in->now->member, in->arena, 0), in->spec, NULL, err) !=
            STATUS_OK) { /* its runtime state for the former root */
        return (int)err->code;
    }
    if (in->request->source->override_snapshot_profiles) {
        override_profiles(in);
    }
    struct quota_write write = {in->now->project, "instance refresh", write_switch, in};
    return transfer_write(transfer, "refresh-over", quota_write, &write, err);
}

/* LXD and Incus do not offer the UUID of the source, but their clients send it with its configuration. */
static const char *sent_uuid(const Covey__V1__CreateInstanceRequest *request, struct arena *arena)
{
    struct settings sent = {0};
    settings_from_map(&sent, request->config, request->n_config, arena);
    return settings_get(&sent, UUID_KEY);
}

static int read_offered_volumes(struct sql *sql, void *ud, struct error *err)
{
    struct refresh *in = ud;
    return migration_volumes_pair(sql, &in->offered, &in->volumes, in->now, err);
}

/* The volumes are planned again once they are held, because a job before may have replaced their content. */
static int hold_offered_volumes(struct refresh *in, struct job **job, struct error *err)
{
    in->offered = (struct migration_volumes){&in->transfer, in->request->source};
    const int status = migration_volumes_read(&in->offered, err);
    if (status != STATUS_OK || in->offered.offered.count == 0) {
        return status;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_offered_volumes, in, NULL, err) != STATUS_OK ||
        refresh_volumes_hold(&in->volumes, in->now->member, job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_offered_volumes, in, NULL, err);
}

static int refresh_from_server(struct refresh *in, struct error *err)
{
    in->transfer.identity = sent_uuid(in->request, in->arena);
    if (root_transfer_from_server(&in->transfer, in->now->member, in->request->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source_has_snapshots(in->request->source)) {
        transfer_add_offered(&in->transfer);
    }
    AUTO(job_end) struct job *volumes = NULL;
    const int status =
        hold_offered_volumes(in, &volumes, err) == STATUS_OK ? transfer_and_switch(in, err) : (int)err->code;
    transfer_finish(&in->transfer, status == STATUS_OK);
    return status;
}

static int read_volumes(struct sql *sql, void *ud, struct error *err)
{
    struct refresh *in = ud;
    return refresh_volumes_plan(sql, &in->volumes, in->from.instance, in->now, err);
}

static int refresh_from_cluster(struct refresh *in, struct job *job, struct error *err)
{
    if (copy_source_open(&in->transfer, in->request->project, in->request->source, job, &in->from, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->from.other_count; i++) {
        transfer_add_snapshot(&in->transfer, root_transfer_snapshot(&in->from.others[i], in->from.spec, in->arena));
    }
    if (disk_size_inherit(in->now, in->from.instance, &in->transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->disk_bytes = disk_size_if_larger(in->now, in->transfer.from, in->transfer.volume.source, in->arena);
    AUTO(job_end) struct job *targets = NULL;
    AUTO(job_end) struct job *sources = NULL;
    struct source_claim claim = {&in->transfer,
                                 job,
                                 JOB_COPY,
                                 in->from.instance->id,
                                 in->from.instance->pool_id,
                                 .accepts_inconsistent = in->request->source->allow_inconsistent};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_volumes, in, NULL, err) != STATUS_OK ||
        refresh_volumes_hold(&in->volumes, in->now->member, &targets, err) != STATUS_OK ||
        copy_volumes_open(&in->volumes.set, &claim, &sources, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = source_claim_shorten(&claim, err) == STATUS_OK ? transfer_and_switch(in, err) : (int)err->code;
    source_claim_end(&claim);
    job_release(job, JOB_COPY);
    return status;
}

static int check_stopped(const struct instance *instance, const InstanceSpec *spec, struct arena *arena,
                         struct error *err)
{
    if (code_alive(instance_live_status(instance, spec, arena))) {
        return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION, "Cannot refresh a running instance");
    }
    return STATUS_OK;
}

static int refresh_locked(struct refresh *in, int64_t id, struct job *job, struct error *err)
{
    /* The job before may have changed the instance, or given its name to another. */
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_target, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->now->id != id) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    if (check_stopped(in->now, in->spec, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance_settle_stop(in->now, in->spec, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status =
        source_is_migration(in->request->source) ? refresh_from_server(in, err) : refresh_from_cluster(in, job, err);
    if (status == STATUS_OK) {
        refresh_volumes_finish(&in->volumes, in->transfer.op);
        instance_event("instance-updated", in->now, op_requestor(in->transfer.op), NULL);
    } else if (transfer_will_resume(err) ||
               transfer_write(&in->transfer, "refresh-not", write_give_up, in->now, ERROR_IGNORED) != STATUS_OK) {
        return status;
    }
    instance_names_follow(id); /* after a failure too, because the links lead to the root that was being filled */
    copies_remove_later(instance_uuid(in->now));
    return status;
}

static int refresh_run(struct op *op, struct error *err)
{
    struct refresh in = {.arena = op_arena(op)};
    transfer_init(&in.transfer, op);
    in.request =
        (const Covey__V1__CreateInstanceRequest *)op_request(op, &covey__v1__create_instance_request__descriptor, err);
    if (in.request == NULL || daemon_read(the_daemon, DB_LINEARIZABLE, read_target, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.volumes = (struct refresh_volumes){in.arena, in.request, op_requestor(op)};
    const int64_t id = in.now->id;
    struct job_request claims = {.wait = JOB_WAIT_USER};
    AUTO(job_end) struct job *job = NULL;
    job_request_add(&claims, (struct job_claim){.kind = JOB_REFRESH, .id = id}, in.arena);
    if ((!source_is_migration(in.request->source) &&
         copy_source_add_claim(&claims, JOB_COPY, in.request->project, in.request->source, op, err) != STATUS_OK) ||
        job_begin(&claims, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return refresh_locked(&in, id, job, err);
}

static const struct op_kind refresh_kind = {.type = KIND_REFRESH,
                                            .description = "Refreshing instance",
                                            .class = OP_TASK,
                                            .may_cancel = true,
                                            .fails_if_cancelled = true,
                                            .run = refresh_run};
static const struct op_kind pushed_kind = {.type = KIND_REFRESH_PUSHED,
                                           .description = "Refreshing instance",
                                           .class = OP_WEBSOCKET,
                                           .may_cancel = true,
                                           .fails_if_cancelled = true,
                                           .run = refresh_run};

/* ---- the request ---- */

struct refresh_request {
    struct arena *arena;
    const Covey__V1__CreateInstanceRequest *request;
    const char *project;
    const struct caller *caller;
    struct instance *target;
    InstanceSpec *spec;
};

/* The profiles that the request names for the arriving snapshots, or NULL. */
static Covey__V1__StringList *snapshot_profiles(const Covey__V1__CreateInstanceRequest *request)
{
    return request->source->override_snapshot_profiles ? request->profiles : NULL;
}

/* Without the UUID, the origin is left to the operation, which has the other server's offer. */
static int guard_request(struct sql *sql, const struct refresh_request *in, const struct instance *original,
                         struct error *err)
{
    const struct refresh_source source = {.identity = sent_uuid(in->request, in->arena),
                                          .replaces = in->request->source->replace};
    return original == NULL && source.identity == NULL
               ? data_guard_instance(sql, in->target->id, LOSS_REFRESH, err)
               : guard_target(sql, in->target, original, source, in->arena, err);
}

static int check_request(struct sql *sql, void *ud, struct error *err)
{
    struct refresh_request *in = ud;
    struct copy_source from;
    if (instance_load(sql, in->project, in->request->name, in->arena, &in->target, err) != STATUS_OK ||
        instance_agent_spec(sql, in->target, in->arena, &in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->target->phase != PHASE_CREATED) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                             "The instance is being created or deleted");
    }
    const char *member = in->request->target;
    if (!str_empty(member) && member[0] != '@' && !str_eq(member, in->target->member_name)) {
        return error_invalid(err, "target",
                             "target: instance \"%s\" is on cluster member \"%s\", and a refresh does not move it; "
                             "omit the target, or move the instance first",
                             in->target->name, in->target->member_name);
    }
    const Covey__V1__StringList *profiles = snapshot_profiles(in->request);
    int64_t ids[INSTANCE_PROFILES_MAX];
    if (profiles != NULL &&
        profiles_resolve(sql, in->target->project_id, profiles->values, profiles->n_values, ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source_is_migration(in->request->source)) {
        return source_check_type("source", instance_type_of(in->request->type), in->target->type, err) == STATUS_OK
                   ? guard_request(sql, in, NULL, err)
                   : (int)err->code;
    }
    if (strchr(in->request->source->source, '/') != NULL) {
        return error_invalid(err, "source.refresh",
                             "refresh: an instance is refreshed from another one, not from a snapshot");
    }
    if (copy_source_load(sql, in->project, in->request->source, in->arena, &from, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (from.instance->id == in->target->id) {
        return error_invalid(err, "source.refresh", "refresh: source and target are the same instance");
    }
    if (source_check_type("source", from.instance->type, in->target->type, err) != STATUS_OK ||
        guard_request(sql, in, from.instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct refresh_volumes volumes = {in->arena, in->request, in->caller};
    return refresh_volumes_plan(sql, &volumes, from.instance, in->target, err);
}

static int keep_source(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct refresh_request *in = ud;
    struct copy_source from;
    if (source_is_migration(in->request->source)) {
        return STATUS_OK;
    }
    if (copy_source_load(sql, in->project, in->request->source, in->arena, &from, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_source_keep(sql, uuid, JOB_COPY, &from, err);
}

int instance_refresh(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request, bool *done,
                     Covey__V1__Operation **out, struct error *err)
{
    struct refresh_request in = {.arena = rpc_arena(call),
                                 .request = request,
                                 .project = project_or_default(request->project),
                                 .caller = rpc_caller(call)};
    int checks = daemon_read(the_daemon, DB_LINEARIZABLE, check_request, &in, NULL, err);
    *done = checks != STATUS_NOT_FOUND || in.target != NULL;
    if (!*done) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    if (checks == STATUS_OK && (instance_reachable(in.target, err) != STATUS_OK ||
                                check_stopped(in.target, in.spec, in.arena, err) != STATUS_OK)) {
        checks = (int)err->code;
    }
    Covey__V1__CreateInstanceRequest stored = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    struct op_spec op = {.kind = source_is_pushed(request->source) ? &pushed_kind : &refresh_kind,
                         .project = in.project,
                         .member = in.target != NULL ? in.target->member : 0,
                         .resources_json = instance_resources(in.arena, in.project, request->name),
                         .request = &stored.base,
                         .prepare = keep_source,
                         .ud = &in};
    struct settings identity = {0};
    settings_set(&identity, UUID_KEY, sent_uuid(request, in.arena), in.arena);
    if (in.target != NULL) {
        settings_set(&identity, TARGET_KEY, arena_printf(in.arena, "%lld", (long long)in.target->id), in.arena);
    }
    stored.config = settings_to_map(&identity, &covey__v1__create_instance_request__config_entry__descriptor,
                                    &stored.n_config, in.arena);
    stored.devices = request->devices;
    stored.n_devices = request->n_devices;
    stored.name = request->name;
    stored.project = (char *)in.project;
    stored.profiles = snapshot_profiles(request);
    stored.source = source_stored(request->source, &op.metadata_json, in.arena);
    return op_create_checked(call, &op, checks, out, err);
}

void refresh_register(void)
{
    op_register(&refresh_kind);
    op_register(&pushed_kind);
}
