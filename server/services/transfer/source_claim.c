/* See source_claim.h. The operation owns the hidden snapshot's record, so the snapshot is removed at the latest when
 * the operation has ended. */
#include "source_claim.h"

#include "copied_sources.h"
#include "server/model/backups/consistency.h"
#include "source.h"

#define RECORD_NAME "source" /* the operation may own other volumes too */

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

struct hidden_snapshot {
    const struct source_claim *claim;
    const char *id;
};

static int write_given_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct hidden_snapshot *in = ud;
    return sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE uuid = ?1 AND name IN (?2, ?3)", "sss",
                    op_uuid(in->claim->transfer->op), RECORD_NAME, SOURCE_SNAPSHOT_NAME);
}

/* An earlier run may have left its own. */
static int write_record(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct hidden_snapshot *in = ud;
    const struct transfer *transfer = in->claim->transfer;
    const struct copy_owner owner = {op_uuid(transfer->op), "", RECORD_NAME, in->claim->pool};
    if (write_given_up(sql, ud, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_add(sql, owner, VOLUME_SNAPSHOT, transfer->from, in->id, op_uuid(transfer->op), err);
}

static int write_taken(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct hidden_snapshot *in = ud;
    return sql_exec(sql, err, "UPDATE volume_copies SET name = ?2 WHERE volume = ?1", "ss", in->id,
                    SOURCE_SNAPSHOT_NAME);
}

/* Leaves the ID NULL if no earlier run has completed a snapshot. */
static int read_taken(struct sql *sql, void *ud, struct error *err)
{
    struct hidden_snapshot *in = ud;
    const struct transfer *transfer = in->claim->transfer;
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT volume, node_id = ?3 AND storage_pool_id = ?4 FROM volume_copies"
                  " WHERE uuid = ?1 AND operation = ?1 AND name = ?2",
                  "ssii", op_uuid(transfer->op), SOURCE_SNAPSHOT_NAME, (int64_t)transfer->from, in->claim->pool);
    const bool exists = sql_next(row), has_moved = exists && sql_int(row, 1) == 0;
    in->id = exists ? arena_strdup(op_arena(transfer->op), sql_text(row, 0)) : NULL;
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    return has_moved ? error_set(err, STATUS_ABORTED, "The copy was interrupted after its source had moved: try again")
                     : STATUS_OK;
}

static bool is_directory_pool(const VolumeSpec *volume)
{
    return str_eq(volume->pool->driver, "dir");
}

/* Within a pool, and from a directory on the same member, the copy is as quick as a snapshot. */
static bool gains_from_snapshot(const struct transfer *transfer)
{
    const VolumeSpec *source = transfer->volume.source, *target = transfer->volume.target;
    if (source->iso) {
        return false;
    }
    return target == NULL || transfer->from != transfer->member ||
           (!str_eq(source->pool->name, target->pool->name) && !is_directory_pool(source));
}

static VolumeSpec *describe_snapshot(const VolumeSpec *volume, struct arena *arena)
{
    VolumeSpec *snapshot = arena_alloc(arena, sizeof *snapshot);
    covey__internal__v1__volume_spec__init(snapshot);
    snapshot->pool = volume->pool;
    snapshot->kind = VOLUME_SNAPSHOT;
    snapshot->id = arena_alloc(arena, 37);
    uuid_new(snapshot->id);
    snapshot->machine = volume->machine;
    snapshot->may_be_empty = volume->may_be_empty;
    snapshot->block = volume->block;
    snapshot->unmapped = volume->unmapped;
    snapshot->size = volume->block ? volume->size : 0;
    return snapshot;
}

/* Makes the snapshot the transfer's source, unless the member skips it. */
static int take_snapshot(struct source_claim *claim, bool *is_in_use, struct error *err)
{
    struct transfer *transfer = claim->transfer;
    Covey__Internal__V1__SnapshotVolumeRequest request = COVEY__INTERNAL__V1__SNAPSHOT_VOLUME_REQUEST__INIT;
    Covey__Internal__V1__SnapshotVolumeResponse *taken = NULL;
    request.volume = transfer->volume.source;
    request.snapshot = describe_snapshot(request.volume, op_arena(transfer->op));
    request.may_skip = true;
    struct hidden_snapshot record = {claim, request.snapshot->id};
    claim->is_recorded = true;
    if (transfer_write(transfer, "source", write_record, &record, err) != STATUS_OK ||
        agent_snapshot_volume(transfer__route_to(transfer, transfer->from, is_directory_pool(request.volume)), &request,
                              &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_eq(taken->consistency, CONSISTENCY_NONE)) {
        return error_set(err, STATUS_ABORTED, "%s: try again",
                         request.volume->kind == VOLUME_ROOT
                             ? "The instance was stopped by force while it was being copied"
                             : "An instance began to use the volume or was stopped while the volume was being copied, "
                               "or could not be paused");
    }
    *is_in_use = taken->in_use;
    if (taken->skipped) {
        return STATUS_OK;
    }
    transfer->volume.source = request.snapshot;
    return transfer_write(transfer, "source-taken", write_taken, &record, err);
}

/* Users may have changed the source since an earlier run released it. */
static int find_earlier_snapshot(struct source_claim *claim, struct error *err)
{
    struct transfer *transfer = claim->transfer;
    struct hidden_snapshot earlier = {claim};
    if (op_taken_up(transfer->op) &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_taken, &earlier, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (earlier.id != NULL) {
        claim->is_recorded = true;
        transfer->volume.source = describe_snapshot(transfer->volume.source, op_arena(transfer->op));
        transfer->volume.source->id = (char *)earlier.id;
    }
    return STATUS_OK;
}

static struct copies_pin *pin_snapshots(const struct transfer *transfer)
{
    const char **ids = (const char **)arena_alloc(op_arena(transfer->op), (transfer->snapshot_count + 1) * sizeof *ids);
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        ids[i] = transfer->snapshots[i].source->id;
    }
    ids[transfer->snapshot_count] = transfer->volume.source->id;
    return copies_pin(ids, transfer->snapshot_count + 1);
}

static int read_is_kept(struct sql *sql, void *ud, struct error *err)
{
    struct source_claim *claim = ud;
    struct copied_source kept;
    const int status = copied_source_find(sql, op_uuid(claim->transfer->op), &kept, err);
    claim->is_kept = kept.id == claim->id;
    return status;
}

/* A copy that began during an upgrade has no record, so only its claim keeps the source from being deleted. */
static int release_source(struct source_claim *claim, struct error *err)
{
    if (daemon_read(the_daemon, DB_LOCAL, read_is_kept, claim, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!claim->is_kept) {
        return job_enter_phase(claim->job, JOB_PHASE_COPY, claim->id, err);
    }
    claim->pin = pin_snapshots(claim->transfer);
    job_release(claim->job, claim->kind);
    crash_point("copy:released");
    return STATUS_OK;
}

bool source_claim_admits_changes(const struct source_claim *claim)
{
    const VolumeSpec *source = claim->transfer->volume.source;
    return source->kind == VOLUME_ROOT && !source->machine;
}

int source_claim_shorten(struct source_claim *claim, struct error *err)
{
    struct transfer *transfer = claim->transfer;
    bool is_in_use = true;
    claim->outcome = err;
    if (find_earlier_snapshot(claim, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source_claim_admits_changes(claim) &&
        job_enter_phase(claim->job, JOB_PHASE_COPY, claim->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool tries = transfer->volume.source->kind != VOLUME_SNAPSHOT && gains_from_snapshot(transfer);
    if (tries && take_snapshot(claim, &is_in_use, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (transfer->volume.source->kind == VOLUME_SNAPSHOT) {
        return release_source(claim, err);
    }
    transfer->freezes_source = tries || is_directory_pool(transfer->volume.source);
    if (is_in_use || job_kind_object(claim->kind) != JOB_ON_INSTANCE) {
        return STATUS_OK;
    }
    return job_enter_phase(claim->job, JOB_PHASE_COPY, claim->id, err);
}

void source_claim_end(struct source_claim *claim)
{
    copies_unpin(&claim->pin);
    /* A failed operation may run again. The reconciler removes its snapshot once it has ended. */
    if (claim->is_recorded && (claim->outcome->code == STATUS_OK || op_cancelled(claim->transfer->op)) &&
        transfer_write(claim->transfer, "source-over", write_given_up, &(struct hidden_snapshot){claim},
                       ERROR_IGNORED) == STATUS_OK) {
        copies_remove_later(op_uuid(claim->transfer->op));
    }
    claim->is_recorded = false;
}
