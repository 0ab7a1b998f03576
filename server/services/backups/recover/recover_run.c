/* The operation of a recovery. Each attempt plans again and fills volumes with new IDs, so it can follow a leader
 * change or the death of the member at any step. See recover.h. */
#include "recover.h"

#include "covey/internal/v1/backup_fetch.pb-c.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/quota.h"
#include "server/core/warnings/warnings.h"
#include "server/services/backups/inventory.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/halted.h"
#include "server/services/instances/run/lifecycle.h"
#include "server/services/transfer/arrival.h"
#include <string.h>

enum {
    RETRY_PAUSE_MS = 2000,    /* times the number of attempts so far */
    RETRY_MS = 5 * 60 * 1000, /* for a member to come back; a reboot takes less */
    ATTEMPTS_MIN = 3,         /* however long each takes */
};

/* The keys of the operation's stored metadata that tell a later run how far an earlier one has come. */
#define STORED_KEY "stored"     /* the objects are stored, as "plan" says */
#define RESTARTS_KEY "restarts" /* the row of the instance that has been stopped */

struct run {
    struct op *op;
    const Covey__V1__RecoverBackupRequest *request;
    Covey__V1__RecoveryPlan *stored;  /* NULL until the objects are */
    Covey__V1__RecoveryPlan *created; /* the notes of the request, or NULL */
    int64_t restarts;
    struct recovery recovery; /* of the current attempt */
};

/* A step that every attempt performs again. */
static int write_step(struct run *run, db_write_fn fn, void *ud, struct error *err)
{
    char step[37];
    uuid_new(step);
    return op_write(run->op, step, fn, ud, NULL, err);
}

static void show_plan(struct op *op, const Covey__V1__RecoveryPlan *plan)
{
    struct buf text = {0};
    codec_to_json(&plan->base, &text);
    op_set_metadata(op, "plan", json_loadb(text.data, text.len, 0, NULL));
    buf_free(&text);
}

static int read_plan(const struct run *run, const json_t *json, Covey__V1__RecoveryPlan **out, struct error *err)
{
    *out = NULL;
    if (json == NULL) {
        return STATUS_OK;
    }
    *out =
        (Covey__V1__RecoveryPlan *)codec_from_json(&covey__v1__recovery_plan__descriptor, json, op_arena(run->op), err);
    return *out != NULL ? STATUS_OK : (int)err->code;
}

/* Gives up what earlier attempts have created. As a write, it follows any of theirs whose result is unknown. */
static int write_reset(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct run *run = ud;
    struct sql_stmt *s = sql_query(sql, "SELECT metadata FROM operations WHERE uuid = ?1", "s", op_uuid(run->op));
    json_t *metadata = sql_next(s) ? json_loads(sql_text(s, 0), 0, NULL) : NULL;
    int status = sql_done(s, err);
    run->restarts = json_integer_value(json_object_get(metadata, RESTARTS_KEY));
    const json_t *stored = json_object_get(metadata, STORED_KEY) != NULL ? json_object_get(metadata, "plan") : NULL;
    if (status == STATUS_OK &&
        (read_plan(run, stored, &run->stored, err) != STATUS_OK ||
         read_plan(run, json_object_get(metadata, RECOVERY_CREATED_KEY), &run->created, err) != STATUS_OK)) {
        status = (int)err->code;
    }
    json_decref(metadata);
    if (status != STATUS_OK) {
        return status;
    }
    return copies_give_up(sql, op_uuid(run->op), err);
}

/* ---- the data ---- */

struct fetched {
    const char *file;
    int64_t disk_bytes;
};

static int follow_fetch(struct op *op, struct rpc_call *stream, struct fetched *out, struct error *err)
{
    const int64_t since_ms = time_mono_ms();
    int status = STATUS_OK;
    while (status == STATUS_OK && out->file == NULL) {
        struct arena arena;
        ProtobufCMessage *message = NULL;
        arena_init(&arena);
        status = rpc_recv(stream, &message, &arena, err);
        const Covey__Internal__V1__FetchBackupResponse *step =
            (const Covey__Internal__V1__FetchBackupResponse *)message;
        if (status == STATUS_OK && !str_empty(step->file)) {
            *out = (struct fetched){arena_strdup(op_arena(op), step->file), step->disk_bytes};
        } else if (status == STATUS_OK) {
            backup_report_progress(op, "download_backup_progress", step->bytes, since_ms);
            status =
                op_cancelled(op) ? error_set(err, STATUS_CANCELLED, "The recovery was cancelled") : leads_still(err);
        }
        arena_clear(&arena);
    }
    if (status == STATUS_OUT_OF_RANGE && rpc_status(stream, err) == STATUS_OK) {
        return error_set(err, STATUS_INTERNAL, "The member has ended the download without a file");
    }
    return status == STATUS_OK ? STATUS_OK : (int)err->code;
}

static int fetch(const struct recovery *recovery, const struct stored *backup, const char *subject, struct fetched *out,
                 struct error *err)
{
    Covey__Internal__V1__FetchBackupRequest request = COVEY__INTERNAL__V1__FETCH_BACKUP_REQUEST__INIT;
    request.backup_target = (char *)backup->target;
    request.key = (char *)backup->key;
    op_set_metadata(recovery->op, "restore_backup_progress", json_string("")); /* clients show the key that changes */
    op_set_metadata(recovery->op, "progress_subject", json_string(subject));
    struct rpc_channel *channel = member_channel(the_daemon, recovery->member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    struct rpc_call *stream = rpc_open(channel, "covey.internal.v1.BackupFetches", "FetchBackup", &request.base,
                                       &(struct rpc_options){.timeout_ms = -1}, err);
    const int status = stream != NULL ? follow_fetch(recovery->op, stream, out, err) : (int)err->code;
    if (stream != NULL) {
        rpc_cancel(stream); /* does nothing if the stream has ended */
        rpc_call_unref(stream);
    }
    rpc_channel_unref(channel);
    return status;
}

static int write_upload(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct transfer *transfer = ud;
    return copy_add(sql, transfer->owner, VOLUME_BACKUP, transfer->member, transfer->upload, op_uuid(transfer->op),
                    err);
}

static int write_targets(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return transfer_record(sql, ud, err);
}

static int write_upload_done(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct transfer *transfer = ud;
    return sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE volume = ?1", "s", transfer->upload);
}

/* Downloads the backup as the transfer's source. `volume` is the ID of the volume that it will create. */
static int begin_transfer(struct run *run, struct transfer *transfer, const struct stored *backup, const char *subject,
                          struct copy_owner owner, const char *volume, int64_t *disk_bytes, struct error *err)
{
    struct fetched fetched = {0};
    transfer_init(transfer, run->op);
    snprintf(transfer->id, sizeof transfer->id, "%s", volume);
    transfer->member = run->recovery.member;
    transfer->owner = owner;
    transfer->arrives = true;
    if (fetch(&run->recovery, backup, subject, &fetched, err) != STATUS_OK) {
        return (int)err->code;
    }
    *disk_bytes = fetched.disk_bytes;
    transfer_from_backup(transfer, fetched.file);
    return write_step(run, write_upload, transfer, err);
}

/* The upload goes at once, so that the member needs disk space for only one. */
static int unpack(struct run *run, struct transfer *transfer, struct error *err)
{
    op_set_metadata(run->op, "restore_backup_progress", json_string("unpacking"));
    if (write_step(run, write_targets, transfer, err) != STATUS_OK || transfer_run(transfer, err) != STATUS_OK ||
        write_step(run, write_upload_done, transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    copies_remove(op_uuid(run->op));
    return STATUS_OK;
}

/* A disk may not have the size that its configuration states. An unmapped volume must have no UID/GID map. */
static int fit_volume(struct recovery_volume *part, struct error *err)
{
    const Covey__Internal__V1__VolumeSpec *spec = part->transfer.volume.target;
    struct arena *arena = op_arena(part->transfer.op);
    const struct agent_route route = to_agent_as_leader(part->transfer.member, arena, 0);
    Covey__Internal__V1__VolumeUsage *usage = NULL;
    if (!spec->block) {
        return spec->unmapped ? agent_resize_volume(route, spec, NULL, err) : STATUS_OK;
    }
    if (agent_get_volume_usage(route, spec, &usage, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (usage->total > spec->size) {
        settings_set(&part->next.config, "size", arena_printf(arena, "%lldB", (long long)usage->total), arena);
    }
    return usage->total < spec->size ? agent_resize_volume(route, spec, NULL, err) : STATUS_OK;
}

static int fill_volume(struct run *run, struct recovery_volume *part, struct error *err)
{
    struct arena *arena = op_arena(run->op);
    struct transfer *transfer = &part->transfer;
    const struct copy_owner owner = {op_uuid(run->op), "", "", part->next.pool_id};
    const char *subject = arena_printf(arena, "%s/%s", part->import.place.pool, part->import.place.name);
    Covey__Internal__V1__VolumeSpec *target = part->spec;
    int64_t disk_bytes = 0;
    if (begin_transfer(run, transfer, part->backup, subject, owner, part->next.volume, &disk_bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer_to_custom(transfer, run->recovery.member, owner, target);
    for (size_t i = 0; i < part->import.snapshot_count; i++) {
        const struct volume_snapshot *snapshot = &part->import.snapshots[i];
        transfer_add_snapshot(transfer, (struct transfer_part){.name = snapshot->name,
                                                               .target = volume_snapshot_spec(snapshot, target, arena),
                                                               .recorded = true});
    }
    return unpack(run, transfer, err) == STATUS_OK ? fit_volume(part, err) : (int)err->code;
}

/* The host builds the root for an instance of another name, because the one to replace may be running. The devices and
 * a fixed range of IDs would conflict with it, and only a start needs them. */
static Covey__Internal__V1__InstanceSpec *stand_in(const struct recovery_instance *root, struct copy_owner owner,
                                                   struct arena *arena)
{
    Covey__Internal__V1__InstanceSpec *spec = arena_memdup(arena, root->spec, sizeof *spec);
    const struct device_set disk = {(struct device_settings *)root_device(&root->next->expanded.devices), 1};
    struct settings config = {0};
    settings_from_map(&config, spec->config, spec->n_config, arena);
    if (root->present != NULL) {
        settings_set(&config, "security.idmap.base", NULL, arena);
    }
    spec->config =
        settings_to_map(&config, &covey__internal__v1__instance_spec__config_entry__descriptor, &spec->n_config, arena);
    spec->devices =
        devices_to_map(&disk, &covey__internal__v1__instance_spec__devices_entry__descriptor, &spec->n_devices, arena);
    spec->n_volumes = 0;
    spec->name = (char *)owner.name;
    spec->uuid = spec->operation = (char *)owner.uuid;
    return spec;
}

static int fill_root(struct run *run, struct error *err)
{
    struct recovery *recovery = &run->recovery;
    struct recovery_instance *root = recovery->root;
    struct transfer *transfer = &root->transfer;
    struct arena *arena = recovery->arena;
    const struct copy_owner owner = {op_uuid(run->op), recovery->project,
                                     arena_printf(arena, "recovery-%s", root->volume), root->next->pool_id};
    if (begin_transfer(run, transfer, root->backup, recovery->name, owner, root->volume, &root->old.from.disk_bytes,
                       err) != STATUS_OK ||
        (root->old.from.disk_bytes > 0 && recovery__try_again(recovery, err) != STATUS_OK)) {
        return (int)err->code;
    }
    Covey__Internal__V1__InstanceSpec *spec = stand_in(root, owner, arena);
    transfer_to_root(transfer, recovery->member, owner, spec, root_volume(spec, arena));
    for (size_t i = 0; i < root->old.from.count; i++) {
        transfer_add_snapshot(transfer,
                              (struct transfer_part){.name = root->old.from.snapshots[i]->name,
                                                     .target = snapshot_volume(root->snapshot_volumes[i], spec, arena),
                                                     .recorded = true});
    }
    if (unpack(run, transfer, err) != STATUS_OK ||
        root_transfer_discard_state(transfer, root->next, err) != STATUS_OK) {
        return (int)err->code;
    }
    return agent_forget_instance(to_agent_as_leader(recovery->member, arena, 0), spec, NULL, err);
}

/* ---- the switch ---- */

static int emit_events(struct sql *sql, const struct recovery *recovery, struct error *err)
{
    const struct recovery_instance *root = recovery->root;
    for (size_t i = 0; i < recovery->volume_count; i++) {
        const struct recovery_volume *part = &recovery->volumes[i];
        struct volume *volume = NULL;
        if (!recovery__restores(part)) {
            continue;
        }
        if (volume_load(sql, part->next.id, recovery->arena, &volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        volume_lifecycle(op_requestor(recovery->op),
                         part->present != NULL ? "storage-volume-restored" : "storage-volume-created", volume, NULL,
                         NULL);
    }
    if (root != NULL) {
        instance_event(root->present != NULL ? "instance-restored" : "instance-created", root->next,
                       op_requestor(recovery->op),
                       arena_printf(recovery->arena, "{\"type\":\"%s\"}", instance_type_name(root->next->type)));
    }
    return STATUS_OK;
}

static int write_objects(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct recovery *recovery = ud;
    struct buf plan = {0};
    for (size_t i = 0; i < recovery->volume_count; i++) {
        if (recovery__restores(&recovery->volumes[i]) &&
            transfer_claim(sql, &recovery->volumes[i].transfer, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if ((recovery->root != NULL && transfer_claim(sql, &recovery->root->transfer, err) != STATUS_OK) ||
        recovery__give_up(sql, recovery, err) != STATUS_OK || recovery__store(sql, recovery, err) != STATUS_OK ||
        emit_events(sql, recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < recovery->volume_count; i++) {
        if (arrival_store(sql, &recovery->volumes[i].transfer, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (recovery->root != NULL && arrival_store(sql, &recovery->root->transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    codec_to_json(&recovery__show(recovery)->base, &plan);
    const int status = sql_exec(sql, err,
                                "UPDATE operations SET metadata = json_set(metadata, '$.plan', json(?2), '$." STORED_KEY
                                "', 1) WHERE uuid = ?1",
                                "ss", op_uuid(recovery->op), plan.data);
    buf_free(&plan);
    return status;
}

/* The volumes of an instance have no other user, and the caller has claimed that instance. */
static int hold_replaced(const struct recovery *recovery, struct job **job, struct error *err)
{
    const struct volume **volumes = arena_alloc(recovery->arena, (recovery->volume_count + 1) * sizeof(void *));
    size_t count = 0;
    for (size_t i = 0; i < recovery->volume_count; i++) {
        if (recovery->volumes[i].action == RECOVERY_REPLACE) {
            volumes[count++] = recovery->volumes[i].present;
        }
    }
    if (recovery->root != NULL || count == 0) {
        return volumes_hold_attached(volumes, count, JOB_VOLUME_RECOVER, job, err);
    }
    covey_assert(count == 1);
    return volume_hold(volumes[0], JOB_VOLUME_RECOVER, 0, job, err);
}

static int store_with_volumes_locked(struct run *run, struct error *err)
{
    struct recovery *recovery = &run->recovery;
    AUTO(job_end) struct job *job = NULL;
    if (hold_replaced(recovery, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return write_step(run, quota_write, &(struct quota_write){recovery->project, "restore", write_objects, recovery},
                      err);
}

static int write_restarts(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct run *run = ud;
    if (due_start_put(sql, run->recovery.root->present->id, op_uuid(run->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE operations SET metadata = json_set(metadata, '$." RESTARTS_KEY "', ?2) WHERE uuid = ?1",
                    "si", op_uuid(run->op), run->recovery.root->present->id);
}

struct failed_start {
    const struct instance *instance;
    struct arena *arena;
    bool is_due;
};

/* Whether it is stopped only because an automatic start has failed, for which the lost data may be the cause. */
static int read_failed_start(struct sql *sql, void *ud, struct error *err)
{
    struct failed_start *in = ud;
    const struct instance *now = in->instance;
    const struct warning warning = {.kind = WARNING_AUTOSTART,
                                    .member = now->member,
                                    .project = now->project,
                                    .entity_url = instance_url(in->arena, "instances", now->project, now->name)};
    in->is_due = power_should_run(now->power.state) && !str_empty(now->power.error);
    return now->power.state == POWER_FAILED ? warning_active(sql, &warning, &in->is_due, err) : STATUS_OK;
}

/* The trial comes first, so that a refusal does not interrupt the service. */
static int stop_present(struct run *run, struct job *job, struct error *err)
{
    struct recovery *recovery = &run->recovery;
    struct arena *arena = recovery->arena;
    struct instance *now = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (recovery__try_again(recovery, err) != STATUS_OK ||
        instance_find(recovery->project, recovery->name, arena, &now, &spec, err) != STATUS_OK ||
        instance_check_member_answers(now, arena, err) != STATUS_OK ||
        instance_settle_stop(now, spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = code_alive(instance_live_status(now, spec, arena));
    struct failed_start failed = {.instance = now, .arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_failed_start, &failed, NULL, err) != STATUS_OK ||
        ((runs || failed.is_due || instance_awaits_restart(now, spec, arena)) &&
         write_step(run, write_restarts, run, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (runs) {
        if (instance_shut_down(job, now, spec, SHUTDOWN_PLANNED, err) != STATUS_OK) {
            return (int)err->code;
        }
        instance_status_note(the_daemon, now->member, now->project, now->name, CODE_STOPPED);
    }
    crash_point("recover:stopped");
    return agent_forget_instance(to_agent_as_leader(now->member, arena, 0), spec, NULL, err);
}

static int store_new(struct run *run, struct error *err)
{
    const struct instance *lost = run->recovery.lost.instance;
    AUTO(job_end) struct job *job = NULL;
    if (recovery__fence(&run->recovery, &job, err) != STATUS_OK || store_with_volumes_locked(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (lost != NULL) {
        instance_nics_publish(lost->id);
    }
    return STATUS_OK;
}

static int switch_over(struct run *run, struct error *err)
{
    const struct instance *present = run->recovery.root != NULL ? run->recovery.root->present : NULL;
    if (present == NULL) {
        return store_new(run, err);
    }
    AUTO(job_end) struct job *job = NULL;
    if (job_begin_one(JOB_RECOVER, present->id, JOB_WAIT_USER, &job, err) != STATUS_OK ||
        stop_present(run, job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return store_with_volumes_locked(run, err);
}

/* The user may not have chosen the member, or seen the plan. */
static int name_full_member(const struct recovery *recovery, struct error *err)
{
    if (err->code != STATUS_RESOURCE_EXHAUSTED || recovery->online.count < 2) {
        return (int)err->code;
    }
    error_hint(err, "check the space on the member %s", recovery->member_name);
    return recovery->request->in_place ? (int)err->code
                                       : error_hint_shell(err, ", or choose another one[ with --target]");
}

static int plan_and_restore(struct run *run, struct error *err)
{
    struct recovery *recovery = &run->recovery;
    if (recovery__choose(recovery, err) != STATUS_OK || recovery__plan(recovery, err) != STATUS_OK ||
        recovery__check_complete(recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    show_plan(run->op, recovery__show(recovery));
    for (size_t i = 0; i < recovery->volume_count; i++) {
        struct recovery_volume *part = &recovery->volumes[i];
        if (recovery__restores(part) && fill_volume(run, part, err) != STATUS_OK) {
            error_prefix(err, "Volume %s/%s", part->former_pool, part->former_name);
            return name_full_member(recovery, err);
        }
    }
    crash_point("recover:volumes");
    if (recovery->root != NULL && fill_root(run, err) != STATUS_OK) {
        return name_full_member(recovery, err);
    }
    crash_point("recover:filled");
    if (op_cancelled(run->op)) {
        return error_set(err, STATUS_CANCELLED, "The recovery was cancelled");
    }
    const int status = switch_over(run, err);
    if (status == STATUS_OK && !recovery->is_copy) {
        inventory_note_change(); /* the restored objects adopt their earlier backups */
    }
    return status;
}

static int attempt(struct run *run, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    run->recovery = (struct recovery){.arena = &arena, .request = run->request, .op = run->op};
    if (run->created != NULL) {
        recovery__add_notes(&run->recovery, run->created);
    }
    const int status = plan_and_restore(run, err);
    run->recovery = (struct recovery){0};
    arena_clear(&arena);
    return status;
}

/* ---- afterwards ---- */

struct finding {
    struct volume_filter filter;
    struct arena *arena;
    struct volume *volume;
};

static int read_volume(struct sql *sql, void *ud, struct error *err)
{
    struct finding *in = ud;
    return volume_find(sql, &in->filter, in->arena, &in->volume, err);
}

/* Updates the links and descriptions on the host. A user may already have deleted the object. */
static void publish(const Covey__V1__RecoveryPlan *plan, const Covey__V1__RecoveredObject *object, struct arena *arena)
{
    struct finding in = {.filter = {.pool = object->pool, .project = plan->project, .name = object->name},
                         .arena = arena};
    struct instance *instance = NULL;
    if (str_eq(object->kind, "instance")) {
        if (instance_find(plan->project, object->name, arena, &instance, NULL, ERROR_IGNORED) == STATUS_OK) {
            volume_describe(instance_url(arena, "instances", plan->project, object->name), plan->project);
            instance_names_follow(instance->id);
            instance_nics_publish(instance->id);
            copies_remove_later(instance_uuid(instance));
        }
    } else if (target_resolve(the_daemon, plan->location, &in.filter.member, ERROR_IGNORED) == STATUS_OK &&
               daemon_read(the_daemon, DB_LINEARIZABLE, read_volume, &in, NULL, ERROR_IGNORED) == STATUS_OK) {
        volume_describe(volume_url(in.volume, "custom", arena), in.volume->project);
        volume_name_follow(in.volume);
    }
}

struct starting {
    const struct run *run;
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
};

static int read_starting(struct sql *sql, void *ud, struct error *err)
{
    struct starting *in = ud;
    const struct run *run = in->run;
    struct arena *arena = op_arena(run->op);
    const int status = run->restarts != 0 ? instance_load_id(sql, run->restarts, arena, &in->instance, err)
                                          : instance_load(sql, run->stored->project, run->stored->objects[0]->name,
                                                          arena, &in->instance, err);
    if (status != STATUS_OK) {
        return status;
    }
    return instance_agent_spec(sql, in->instance, arena, &in->spec, err);
}

/* A restart yields to a user who has stopped the instance meanwhile. */
static int start_instance(const struct run *run, struct error *err)
{
    struct arena *arena = op_arena(run->op);
    struct starting in = {.run = run};
    AUTO(job_end) struct job *job = NULL;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_starting, &in, NULL, err) != STATUS_OK ||
        job_begin_one(JOB_START, in.instance->id, JOB_WAIT_USER, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_starting, &in, NULL, err);
    if (status == STATUS_OK && !code_alive(instance_live_status(in.instance, in.spec, arena))) {
        in.spec->operation = (char *)op_uuid(run->op);
        status = instance_request_start(run->op, run->restarts != 0 ? POWER_AUTOSTART : POWER_START, in.instance,
                                        in.spec, arena, err);
        if (status == STATUS_OK) {
            instance_event("instance-started", in.instance, op_requestor(run->op), NULL);
        } else if (run->restarts != 0 && instance_stays_stopped(in.instance)) {
            status = STATUS_OK;
        }
    }
    return status;
}

static int finish(const struct run *run, struct error *err)
{
    const Covey__V1__RecoveryPlan *plan = run->stored;
    crash_point("recover:stored");
    show_plan(run->op, plan);
    op_set_metadata(run->op, STORED_KEY, json_true());
    for (size_t i = 0; i < plan->n_objects; i++) {
        publish(plan, plan->objects[i], op_arena(run->op));
    }
    const int status = run->restarts != 0 || run->request->start ? start_instance(run, err) : STATUS_OK;
    copies_remove(op_uuid(run->op));
    if (status != STATUS_OK) {
        return error_prefix(err, "The instance was restored, but has not started");
    }
    for (size_t i = 0; i < plan->n_notes && !run->request->allow_incomplete; i++) {
        if (plan->notes[i]->incomplete) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The restore has ended, but is incomplete: %s",
                             plan->notes[i]->text);
        }
    }
    return STATUS_OK;
}

/* A member that has restarted no longer has its upload. */
static bool may_pass(const struct error *failure, unsigned attempts, int64_t failing_since_ms)
{
    const bool early = attempts < ATTEMPTS_MIN;
    return failure->code == STATUS_NOT_FOUND
               ? early
               : failure->code == STATUS_UNAVAILABLE && (early || time_mono_ms() - failing_since_ms < RETRY_MS);
}

static int recovery_run(struct op *op, struct error *err)
{
    struct run run = {.op = op};
    struct error failure = ERROR_INIT;
    int64_t failing_since_ms = 0;
    run.request =
        (const Covey__V1__RecoverBackupRequest *)op_request(op, &covey__v1__recover_backup_request__descriptor, err);
    if (run.request == NULL) {
        return (int)err->code;
    }
    for (unsigned attempts = 0;; attempts++) {
        if (write_step(&run, write_reset, &run, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (run.stored != NULL) {
            return finish(&run, err);
        }
        copies_remove(op_uuid(op));
        failing_since_ms = attempts == 1 ? time_mono_ms() : failing_since_ms;
        if (attempts > 0 && (op_cancelled(op) || !may_pass(&failure, attempts, failing_since_ms))) {
            break;
        }
        if (attempts > 0 && !background_pause((int64_t)attempts * RETRY_PAUSE_MS)) {
            return error_not_leader(err, 0); /* the daemon stops, and the next leader continues */
        }
        failure = (struct error)ERROR_INIT;
        if (attempt(&run, &failure) != STATUS_OK && transfer_will_resume(&failure)) {
            *err = failure;
            return (int)err->code;
        }
    }
    if (run.restarts != 0 && start_instance(&run, err) != STATUS_OK) {
        log_warn("backup.recover", "error=\"the former instance has not started again: %s\"", err->text);
        error_prefix(&failure,
                     "The former instance was stopped and has not started again (%.160s). The recovery failed",
                     err->text);
    }
    *err = failure;
    return (int)err->code;
}

const struct op_kind recovery__kind = {.type = KIND_BACKUP_RECOVER,
                                       .description = "Recovering from backup",
                                       .class = OP_TASK,
                                       .may_cancel = true,
                                       .ends_at_stop = true,
                                       .run = recovery_run};
