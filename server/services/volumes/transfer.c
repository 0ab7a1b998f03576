/* See transfer.h. */
#include "transfer.h"

#include "bring.h"
#include "server/services/transfer/failure.h"

#include "server/cluster/members.h"
#include "server/services/pools/pools.h"
#include <stdlib.h>
#include <string.h>

static struct copy_owner owner_of(const char *operation, int64_t pool)
{
    return (struct copy_owner){.uuid = operation, .project = "", .name = "", .pool_id = pool};
}

/* A volume of this id is never made. */
int volume_transfer_mark(struct sql *sql, const char *operation, int64_t pool, uint64_t member, struct error *err)
{
    return copy_add(sql, owner_of(operation, pool), VOLUME_CUSTOM, member, operation, operation, err);
}

static Covey__Internal__V1__VolumeSpec *spec_of(Covey__Internal__V1__VolumeKind kind, const char *id,
                                                Covey__Internal__V1__PoolSpec *pool, struct arena *arena)
{
    Covey__Internal__V1__VolumeSpec *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__volume_spec__init(out);
    out->pool = pool;
    out->kind = kind;
    out->id = arena_strdup(arena, id);
    return out;
}

int volume_transfer_add(struct sql *sql, struct volume_transfer *transfer, const struct volume_snapshot *snapshot,
                        struct error *err)
{
    const Covey__Internal__V1__VolumeTask *task = transfer->task;
    struct arena *arena = op_arena(transfer->op);
    bool whole = snapshot == NULL || task->snapshot != 0; /* a copy of a snapshot is a volume */
    Covey__Internal__V1__VolumeSpec *source = NULL;
    Covey__Internal__V1__PoolSpec *pool = NULL;
    char id[37];
    if ((transfer->source != NULL && volume_spec(sql, transfer->source, arena, &source, err) != STATUS_OK) ||
        pool_spec_of(sql, task->pool, task->member, &pool, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    uuid_new(id);
    struct volume_transfer_part part = {.snapshot = snapshot, .source = source};
    part.target = spec_of(whole ? VOLUME_CUSTOM : VOLUME_SNAPSHOT, id, pool, arena);
    if (snapshot != NULL && source != NULL) {
        part.source = volume_snapshot_spec(snapshot, source, arena);
    }
    part.target->unmapped = part.source != NULL ? part.source->unmapped : transfer->unmapped;
    if (whole) {
        part.target->size = transfer->size;
        part.target->block = transfer->block;
    }
    transfer->parts = arena_grow(arena, transfer->parts, transfer->count, sizeof *transfer->parts);
    transfer->parts[transfer->count++] = part;
    return copy_add(sql, owner_of(op_uuid(transfer->op), task->pool), part.target->kind, task->member, id,
                    op_uuid(transfer->op), err);
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(((const struct volume_snapshot *)a)->name, ((const struct volume_snapshot *)b)->name);
}

static int admit_snapshots(struct sql *sql, const struct volume_transfer *transfer,
                           const struct volume_snapshot *snapshots, size_t count, struct error *err)
{
    struct settings admitted = {0};
    struct arena *arena = op_arena(transfer->op);
    settings_from_map(&admitted, transfer->task->settings->config, transfer->task->settings->n_config, arena);
    const struct volume_admission admission = {.inherited = &admitted,
                                               .snapshots = snapshots,
                                               .snapshot_count = count,
                                               .project = op_project(transfer->op),
                                               .external = transfer->source == NULL ||
                                                           transfer->source->project_id != transfer->task->project};
    return volume_task_admit(sql, transfer->task, transfer->block, admission, arena, err);
}

int volume_transfer_add_snapshots(struct sql *sql, struct volume_transfer *transfer,
                                  const struct volume_snapshot *snapshots, size_t count, int64_t resolution_ns,
                                  struct error *err)
{
    const struct volume_snapshot_filter filter = {.volume = transfer->task->refreshed, .operation = ""};
    struct arena *arena = op_arena(transfer->op);
    struct volume_snapshot *there = NULL;
    size_t there_count = 0;
    if (filter.volume != 0 && volume_snapshots_load(sql, &filter, arena, &there, &there_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (there_count > 0) {
        qsort(there, there_count, sizeof *there, compare_names);
    }
    struct volume_snapshot *missing = arena_alloc(arena, (count + 1) * sizeof *missing);
    size_t missing_count = 0;
    for (size_t i = 0; i < count; i++) {
        const struct volume_snapshot *one = &snapshots[i];
        struct volume_snapshot *same =
            there_count > 0 ? bsearch(one, there, there_count, sizeof *there, compare_names) : NULL;
        if (same != NULL && one->created_ns > 0 &&
            same->created_ns / resolution_ns == one->created_ns / resolution_ns) {
            same->id = 0; /* it stays */
            continue;
        }
        missing[missing_count] = *one;
        missing[missing_count++].created_ns = one->created_ns > 0 ? one->created_ns : time_unix_ns();
    }
    transfer->stale = arena_alloc(arena, (there_count + 1) * sizeof *transfer->stale);
    for (size_t i = 0; i < there_count; i++) {
        if (there[i].id != 0) {
            transfer->stale[transfer->stale_count++] = there[i].id;
        }
    }
    int status = admit_snapshots(sql, transfer, missing, missing_count, err);
    for (size_t i = 0; i < missing_count && status == STATUS_OK; i++) {
        status = volume_transfer_add(sql, transfer, &missing[i], err);
    }
    return status;
}

int volume_transfer_end(struct sql *sql, const struct volume_transfer *transfer, struct error *err)
{
    int status = sql_exec(sql, err, "DELETE FROM volume_copies WHERE operation = ?1 AND operation <> ''", "s",
                          op_uuid(transfer->op));
    int64_t expected = transfer->count > 0 ? (int64_t)transfer->count : 1; /* the mark */
    return status == STATUS_OK && sql_changes(sql) != expected
               ? error_set(err, STATUS_ABORTED, "The copy was given up meanwhile")
               : status;
}

/* ---- the run ---- */

static int read_progress(struct sql *sql, void *ud, struct error *err)
{
    struct volume_transfer *transfer = ud;
    int64_t left = 0;
    if (volume_op_earlier_failure(sql, transfer->op, err) != STATUS_OK ||
        sql_get_int(sql, &left, err, "SELECT count(*) FROM volume_copies WHERE operation = ?1", "s",
                    op_uuid(transfer->op)) != STATUS_OK) {
        return (int)err->code;
    }
    transfer->done = left == 0;
    return STATUS_OK;
}

int volume_transfer_resume(struct volume_transfer *transfer, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_progress, transfer, NULL, err);
}

struct beginning {
    struct volume_transfer *transfer;
    int (*plan)(struct sql *sql, struct volume_transfer *transfer, struct error *err);
};

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct beginning *in = ud;
    struct volume_transfer *transfer = in->transfer;
    struct arena *arena = op_arena(transfer->op);
    const char *uuid = op_uuid(transfer->op);
    char *address = NULL;
    transfer->parts = NULL;
    transfer->count = 0;
    transfer->stale_count = 0;
    int status = read_progress(sql, transfer, err);
    if (status != STATUS_OK || transfer->done) {
        return status;
    }
    if (sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1", "s", uuid) != STATUS_OK ||
        copies_give_up(sql, uuid, err) != STATUS_OK /* what an earlier run has made */) {
        return (int)err->code;
    }
    if (transfer->task->source == 0) {
        return in->plan(sql, transfer, err);
    }
    if (volume_load(sql, transfer->task->source, arena, &transfer->source, err) != STATUS_OK ||
        sql_get_text(sql, &address, err, "SELECT address FROM nodes WHERE id = ?1", "i",
                     (int64_t)transfer->source->member) != STATUS_OK) {
        return (int)err->code;
    }
    transfer->from = transfer->source->member;
    transfer->block = transfer->source->block;
    transfer->address = arena_strdup(arena, address);
    free(address);
    status = in->plan(sql, transfer, err);
    return status == STATUS_OK && transfer->count == 0 /* only rows change */
               ? volume_transfer_mark(sql, uuid, transfer->task->pool, transfer->task->member, err)
               : status;
}

int volume_transfer_begin(struct volume_transfer *transfer,
                          int (*plan)(struct sql *sql, struct volume_transfer *transfer, struct error *err),
                          struct error *err)
{
    struct beginning in = {transfer, plan};
    char id[37], step[48];
    uuid_new(id);
    snprintf(step, sizeof step, "begin-%s", id); /* each run does its own */
    return op_write(transfer->op, step, write_begin, &in, NULL, err);
}

int volume_transfer_run(const struct volume_transfer *transfer, struct error *err)
{
    const struct volume_way way = {transfer->from, transfer->task->member, transfer->address};
    int status = STATUS_OK;
    for (size_t i = 0; i < transfer->count && status == STATUS_OK; i++) {
        const struct volume_transfer_part *part = &transfer->parts[i];
        status = volume_bring(&way, part->source, part->target, op_arena(transfer->op), err);
        crash_point("volume:brought");
        if (status == STATUS_OK && part->target->block && part->target->size != part->source->size) {
            ProtobufCMessage *answer = NULL;
            status = agent_call(the_daemon, transfer->task->member, "ResizeVolume", &part->target->base, &answer,
                                op_arena(transfer->op), 0, err);
        }
    }
    return status;
}

struct told {
    const struct volume_transfer *transfer;
    struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
};

static int read_told(struct sql *sql, void *ud, struct error *err)
{
    struct told *in = ud;
    return volume_load(sql, in->transfer->row, op_arena(in->transfer->op), &in->volume, err);
}

int volume_transfer_tell(struct sql *sql, const struct volume_transfer *transfer, const char *action, struct error *err)
{
    struct told in = {.transfer = transfer};
    if (read_told(sql, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    volume_lifecycle(op_requestor(transfer->op), action, in.volume, NULL, NULL);
    return STATUS_OK;
}

static int read_closed(struct sql *sql, void *ud, struct error *err)
{
    struct told *in = ud;
    if (read_told(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, in->volume, op_arena(in->transfer->op), &in->spec, err);
}

/* The files came with the UID/GID map of their source. An unmapped volume has none, or its next backup or move would
 * turn the container's root into the host's. */
static void forget_id_map(const struct told *in)
{
    struct error err = ERROR_INIT;
    ProtobufCMessage *answer = NULL;
    if (in->spec->unmapped && agent_call(the_daemon, in->volume->member, "ResizeVolume", &in->spec->base, &answer,
                                         op_arena(in->transfer->op), 0, &err) != STATUS_OK) {
        log_warn("volume.copy", "volume=%s error=\"%s\"", in->volume->name, err.text);
    }
}

void volume_transfer_close(const struct volume_transfer *transfer)
{
    struct told in = {.transfer = transfer};
    struct error err = ERROR_INIT;
    if (transfer->row != 0 && daemon_read(the_daemon, DB_LINEARIZABLE, read_closed, &in, NULL, &err) == STATUS_OK) {
        forget_id_map(&in);
        volume_describe(volume_url(in.volume, "custom", op_arena(transfer->op)), in.volume->project);
        volume_name_follow(in.volume);
    }
    copies_remove(op_uuid(transfer->op));
}

static int write_given_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return copies_give_up(sql, ud, err);
}

void volume_transfer_give_up(const struct volume_transfer *transfer, const struct error *failure)
{
    volume_op_undo(transfer->op, write_given_up, failure);
    copies_remove(op_uuid(transfer->op));
}
