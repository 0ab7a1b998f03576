/* See task.h. Thread: an operation's. */
#include "task.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/quota.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/warn.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/arrival.h"
#include "server/services/transfer/failure.h"
#include "server/services/transfer/source_claim.h"

static struct copy_owner owner_of(const char *operation, int64_t pool)
{
    return (struct copy_owner){.uuid = operation, .project = "", .name = "", .pool_id = pool};
}

/* The record names a volume with the operation's UUID as its ID, which is never created. */
int volume_task_mark(struct sql *sql, const char *operation, const Covey__Internal__V1__VolumeTask *request,
                     struct error *err)
{
    return copy_add(sql, owner_of(operation, request->pool), VOLUME_CUSTOM, request->member, operation, operation, err);
}

/* ---- snapshots ---- */

struct transfer_part volume_task_snapshot(const struct volume_snapshot *snapshot,
                                          const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena)
{
    return (struct transfer_part){.source = volume != NULL ? volume_snapshot_spec(snapshot, volume, arena) : NULL,
                                  .config = snapshot->config,
                                  .description = snapshot->description,
                                  .row = snapshot->id,
                                  .name = snapshot->name,
                                  .created_ns = snapshot->created_ns,
                                  .expires_ns = snapshot->expires_ns,
                                  .consistency = snapshot->consistency};
}

int volume_task_add_snapshots(struct sql *sql, struct transfer *transfer, const struct volume_snapshot_filter *filter,
                              struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    struct volume_snapshot *list = NULL;
    size_t count = 0;
    if (volume_snapshots_load(sql, filter, arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        transfer_add_snapshot(transfer, volume_task_snapshot(&list[i], transfer->volume.source, arena));
    }
    return STATUS_OK;
}

static int skip_present_snapshots(struct sql *sql, struct volume_task *task, struct error *err)
{
    const struct volume_snapshot_filter filter = {.volume = task->request->refreshed, .operation = ""};
    struct volume_snapshot *list = NULL;
    size_t count = 0;
    if (volume_snapshots_load(sql, &filter, task->arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct transfer_present *present = arena_alloc(task->arena, (count + 1) * sizeof *present);
    for (size_t i = 0; i < count; i++) {
        present[i] = (struct transfer_present){list[i].id, list[i].name, list[i].created_ns};
    }
    transfer_skip_present(&task->transfer, present, count, task->request->exclude_older);
    return STATUS_OK;
}

int volume_task_admit_snapshots(struct sql *sql, struct volume_task *task, struct error *err)
{
    const struct transfer *transfer = &task->transfer;
    const Covey__Internal__V1__VolumeTask *request = task->request;
    if (request->refreshed != 0 && skip_present_snapshots(sql, task, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct settings admitted = {0};
    struct volume_snapshot *snapshots = arena_alloc(task->arena, (transfer->snapshot_count + 1) * sizeof *snapshots);
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        snapshots[i] =
            (struct volume_snapshot){.name = transfer->snapshots[i].name, .config = transfer->snapshots[i].config};
    }
    settings_from_map(&admitted, request->settings->config, request->settings->n_config, task->arena);
    const struct volume_admission admission = {.inherited = &admitted,
                                               .snapshots = snapshots,
                                               .snapshot_count = transfer->snapshot_count,
                                               .project = op_project(transfer->op),
                                               .external = task->source == NULL ||
                                                           task->source->project_id != request->project};
    return volume_task_admit(sql, request, task->content, admission, task->arena, err);
}

/* ---- the writes ---- */

/* Sets `done` if an earlier run has succeeded, and returns its error if it has failed. */
static int read_progress(struct sql *sql, void *ud, struct error *err)
{
    struct volume_task *task = ud;
    int64_t records = 0;
    if (volume_op_earlier_failure(sql, task->transfer.op, err) != STATUS_OK ||
        sql_get_int(sql, &records, err, "SELECT count(*) FROM volume_copies WHERE operation = ?1", "s",
                    op_uuid(task->transfer.op)) != STATUS_OK) {
        return (int)err->code;
    }
    task->done = records == 0;
    return STATUS_OK;
}

static int read_volumes(struct sql *sql, void *ud, struct error *err)
{
    struct volume_task *task = ud;
    const int64_t source = task->request->source, refreshed = task->request->refreshed;
    if (source != 0 && volume_load(sql, source, task->arena, &task->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    return refreshed != 0 ? volume_load(sql, refreshed, task->arena, &task->refreshed, err) : STATUS_OK;
}

/* The configuration that the volume will have. A refreshed or moved volume keeps its own. */
static struct settings config_afterwards(const struct volume_task *task)
{
    struct settings config = {0};
    if (task->refreshed != NULL || task->steps->moves) {
        return task->refreshed != NULL ? task->refreshed->config : task->source->config;
    }
    settings_from_map(&config, task->request->settings->config, task->request->settings->n_config, task->arena);
    return config;
}

static int set_endpoints(struct sql *sql, struct volume_task *task, struct error *err)
{
    const Covey__Internal__V1__VolumeTask *request = task->request;
    const struct settings config = config_afterwards(task);
    struct transfer *transfer = &task->transfer;
    Covey__Internal__V1__VolumeSpec *source = NULL, *target = arena_alloc(task->arena, sizeof *target);
    if (task->source != NULL) {
        task->content = volume_content(task->source);
        transfer->identity = data_identity_of_volume(task->source->created_ns, task->arena);
        if (volume_spec(sql, task->source, task->arena, &source, err) != STATUS_OK ||
            transfer_from_member(sql, transfer, task->source->member, source, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    transfer->moves = task->steps->moves;
    transfer->arrives = !transfer->moves;
    covey__internal__v1__volume_spec__init(target);
    target->kind = VOLUME_CUSTOM;
    target->id = transfer->id;
    target->size = volume_size(&config);
    target->block = volume_content_number(task->content) != CONTENT_FILESYSTEM;
    target->iso = volume_content_number(task->content) == CONTENT_ISO;
    target->unmapped = source != NULL ? source->unmapped : volume_flag(&config, VOLUME_UNMAPPED);
    transfer_to_custom(transfer, request->member, owner_of(op_uuid(transfer->op), request->pool), target);
    if (quota_of_pool(sql, request->project, request->pool, &target->quota, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pool_spec_of(sql, request->pool, request->member, &target->pool, task->arena, err);
}

int volume_task_set_endpoints(struct sql *sql, struct volume_task *task, struct error *err)
{
    return read_volumes(sql, task, err) == STATUS_OK ? set_endpoints(sql, task, err) : (int)err->code;
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct volume_task *task = ud;
    const char *uuid = op_uuid(task->transfer.op);
    const int status = read_progress(sql, task, err);
    if (status != STATUS_OK || task->done) {
        return status;
    }
    if (volume_task_set_endpoints(sql, task, err) != STATUS_OK || task->steps->plan(sql, task, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (task->rows_only) {
        return STATUS_OK;
    }
    /* LXD and Incus reveal the source only with its data, so the write of the result decides then. */
    if (task->transfer.identity != NULL &&
        volume_task_guard(sql, task->request, task->source, &task->transfer, task->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1", "s", uuid) != STATUS_OK) { /* the mark */
        return (int)err->code;
    }
    return transfer_record_retry(sql, &task->transfer, err);
}

static int write_result(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct volume_task *task = ud;
    const char *uuid = op_uuid(task->transfer.op);
    if ((task->rows_only ? copy_claim(sql, uuid, uuid, err) : transfer_claim(sql, &task->transfer, err)) != STATUS_OK ||
        copies_give_up(sql, uuid, err) != STATUS_OK) { /* an upload is no longer needed */
        return (int)err->code;
    }
    return task->steps->store(sql, task, err) == STATUS_OK ? arrival_store(sql, &task->transfer, err) : (int)err->code;
}

/* ---- the run ---- */

int volume_task_measure_disk(struct volume_task *task, struct error *err)
{
    const Covey__Internal__V1__VolumeSpec *disk = task->transfer.volume.target;
    const uint64_t member = task->transfer.member;
    Covey__Internal__V1__VolumeUsage *answer = NULL;
    if (task->source != NULL || !disk->block) {
        return STATUS_OK;
    }
    if (agent_get_volume_usage(to_agent_as_leader(member, task->arena, 0), disk, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t bytes = answer->total;
    task->disk_bytes = bytes > disk->size ? bytes : 0;
    if (bytes >= disk->size) {
        return STATUS_OK;
    }
    return agent_resize_volume(to_agent_as_leader(member, task->arena, 0), disk, NULL, err);
}

static int transfer_data(struct volume_task *task, struct job *job, struct error *err)
{
    AUTO(source_claim_end) struct source_claim claim = {0};
    if (task->source != NULL && !task->steps->moves) {
        claim = (struct source_claim){&task->transfer, job, JOB_VOLUME_COPY, task->source->id, task->source->pool_id};
        if (source_claim_shorten(&claim, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return transfer_run(&task->transfer, err);
}

static int transfer_and_store(struct volume_task *task, struct job *job, struct error *err)
{
    const struct volume_task_steps *steps = task->steps;
    if (steps->open != NULL && steps->open(task, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = transfer_write(&task->transfer, "begin", write_begin, task, err);
    if (status != STATUS_OK || task->done) {
        return status;
    }
    crash_point("volume:offered");
    if ((!task->rows_only && transfer_data(task, job, err) != STATUS_OK) ||
        volume_task_measure_disk(task, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (steps->crash_point != NULL) {
        crash_point(steps->crash_point);
    }
    if (op_end_cancellation(task->transfer.op, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct quota_write write = {op_project(task->transfer.op), "volume creation", write_result, task};
    return op_write(task->transfer.op, steps->store_step, quota_write, &write, NULL, err);
}

/* No instance may use a volume whose content is replaced or taken away. */
static int claim_volumes(const struct volume_task *task, struct job **job, struct error *err)
{
    const int64_t source = task->request->source;
    if (task->steps->moves) {
        return task->source != NULL ? volume_hold(task->source, JOB_VOLUME_MOVE, 0, job, err) : STATUS_OK;
    }
    if (task->refreshed != NULL) {
        return volume_hold(task->refreshed, JOB_VOLUME_REFRESH, source, job, err);
    }
    return source != 0 ? job_begin_one(JOB_VOLUME_COPY, source, JOB_WAIT_USER, job, err) : STATUS_OK;
}

static int claim_and_run(struct volume_task *task, struct error *err)
{
    if ((task->steps->load != NULL &&
         daemon_read(the_daemon, DB_LINEARIZABLE, task->steps->load, task, NULL, err) != STATUS_OK) ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_volumes, task, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    AUTO(job_end) struct job *job = NULL;
    if (claim_volumes(task, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = transfer_and_store(task, job, err);
    transfer_finish(&task->transfer, status == STATUS_OK);
    return status;
}

struct task_result {
    const struct volume_task *task;
    struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
};

static int read_result(struct sql *sql, void *ud, struct error *err)
{
    struct task_result *in = ud;
    if (volume_load(sql, in->task->row, in->task->arena, &in->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, in->volume, in->task->arena, &in->spec, err);
}

/* The files came with the UID/GID map of their source. An unmapped volume must have none, or its next backup or move
 * would turn the container's root into the host's. */
static void forget_id_map(const struct task_result *in)
{
    struct error err = ERROR_INIT;
    if (in->spec->unmapped &&
        agent_resize_volume(to_agent(in->volume->member, in->task->arena, 0), in->spec, NULL, &err) != STATUS_OK) {
        log_warn("volume.copy", "volume=%s error=\"%s\"", in->volume->name, err.text);
    }
}

void volume_task_finish(const struct volume_task *task)
{
    struct task_result in = {.task = task};
    if (task->left_out != NULL) {
        op_warn(task->transfer.op, "%s.", task->left_out);
    }
    if (task->row != 0 &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_result, &in, NULL, ERROR_IGNORED) == STATUS_OK) {
        forget_id_map(&in);
        volume_describe(volume_url(in.volume, "custom", task->arena), in.volume->project);
        volume_name_follow(in.volume);
    }
    copies_remove(op_uuid(task->transfer.op));
    if (task->refreshed != NULL) {
        copies_remove(task->refreshed->volume); /* its stale snapshots */
    }
}

int volume_task_run(struct op *op, struct volume_task *task, struct error *err)
{
    task->arena = op_arena(op);
    transfer_init(&task->transfer, op);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_progress, task, NULL, err);
    if (status != STATUS_OK || task->done) {
        return status;
    }
    status = claim_and_run(task, err);
    if (status == STATUS_OK && !task->done) {
        volume_task_finish(task);
    } else if (status != STATUS_OK && !transfer_will_resume(err)) {
        volume_op_undo(op, copies_write_give_up, err);
        copies_remove(op_uuid(op));
    }
    return status;
}
