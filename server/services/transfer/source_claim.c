/* See source_claim.h. The operation owns the hidden snapshots' records, so they are removed at the latest when
 * the operation has ended. */
#include "source_claim.h"

#include "copied_sources.h"
#include "proto/rpc/refusal.h"
#include "server/model/backups/consistency.h"
#include "source.h"

#define RECORD_NAME "source" /* the operation may own other volumes too */

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;

struct hidden_snapshots {
    const struct source_claim *claim;
    const char **ids; /* in the order of transfer_at() */
};

/* Index 0 is the claim's own transfer; those of the custom volumes follow. */
static struct transfer *transfer_at(const struct source_claim *claim, size_t index)
{
    return index == 0 ? claim->transfer : claim->volumes[index - 1];
}

static struct hidden_snapshots list_hidden(const struct source_claim *claim)
{
    const size_t bytes = (claim->volume_count + 1) * sizeof(void *);
    return (struct hidden_snapshots){claim, (const char **)arena_alloc(op_arena(claim->transfer->op), bytes)};
}

/* The record of a custom volume's snapshot has that volume's ID in place of a project. */
static const char *record_key(const struct source_claim *claim, size_t index)
{
    return index == 0 ? "" : transfer_at(claim, index)->volume.source->id;
}

static int find_pool(struct sql *sql, const struct source_claim *claim, size_t index, int64_t *pool, struct error *err)
{
    *pool = claim->pool;
    return index == 0 ? STATUS_OK
                      : sql_get_int(sql, pool, err, "SELECT id FROM storage_pools WHERE name = ?1", "s",
                                    transfer_at(claim, index)->volume.source->pool->name);
}

static int write_given_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct hidden_snapshots *in = ud;
    return sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE uuid = ?1 AND name IN (?2, ?3)", "sss",
                    op_uuid(in->claim->transfer->op), RECORD_NAME, SOURCE_SNAPSHOT_NAME);
}

/* An earlier run may have left its own. */
static int write_records(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct hidden_snapshots *in = ud;
    const struct transfer *transfer = in->claim->transfer;
    if (write_given_up(sql, ud, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i <= in->claim->volume_count; i++) {
        struct copy_owner owner = {op_uuid(transfer->op), record_key(in->claim, i), RECORD_NAME};
        if (find_pool(sql, in->claim, i, &owner.pool_id, err) != STATUS_OK ||
            copy_add(sql, owner, VOLUME_SNAPSHOT, transfer->from, in->ids[i], owner.uuid, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int write_taken(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct hidden_snapshots *in = ud;
    for (size_t i = 0; i <= in->claim->volume_count; i++) {
        if (sql_exec(sql, err, "UPDATE volume_copies SET name = ?2 WHERE volume = ?1", "ss", in->ids[i],
                     SOURCE_SNAPSHOT_NAME) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Leaves the IDs NULL if no earlier run has completed its snapshots. */
static int read_taken(struct sql *sql, void *ud, struct error *err)
{
    const struct hidden_snapshots *in = ud;
    for (size_t i = 0; i <= in->claim->volume_count; i++) {
        const struct transfer *transfer = transfer_at(in->claim, i);
        int64_t pool = 0;
        if (find_pool(sql, in->claim, i, &pool, err) != STATUS_OK) {
            return (int)err->code;
        }
        struct sql_stmt *row = sql_query(sql,
                                         "SELECT volume, node_id = ?3 AND storage_pool_id = ?4 FROM volume_copies"
                                         " WHERE uuid = ?1 AND operation = ?1 AND name = ?2 AND project = ?5",
                                         "ssiis", op_uuid(transfer->op), SOURCE_SNAPSHOT_NAME, (int64_t)transfer->from,
                                         pool, record_key(in->claim, i));
        const bool exists = sql_next(row), is_in_place = exists && sql_int(row, 1) != 0;
        in->ids[i] = exists ? arena_strdup(op_arena(transfer->op), sql_text(row, 0)) : NULL;
        if (sql_done(row, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (in->ids[0] == NULL) {
            return STATUS_OK;
        }
        if (!is_in_place) {
            return error_set(err, STATUS_ABORTED, "The copy was interrupted after its source had moved: try again");
        }
    }
    return STATUS_OK;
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

static SnapshotRequest *request_snapshots(const struct hidden_snapshots *record)
{
    const struct source_claim *claim = record->claim;
    struct arena *arena = op_arena(claim->transfer->op);
    SnapshotRequest **requests = arena_alloc(arena, (claim->volume_count + 2) * sizeof(void *));
    for (size_t i = 0; i <= claim->volume_count; i++) {
        requests[i] = arena_alloc(arena, sizeof *requests[i]);
        covey__internal__v1__snapshot_volume_request__init(requests[i]);
        requests[i]->volume = transfer_at(claim, i)->volume.source;
        requests[i]->snapshot = describe_snapshot(requests[i]->volume, arena);
        record->ids[i] = requests[i]->snapshot->id;
    }
    requests[0]->others = requests + 1;
    requests[0]->n_others = claim->volume_count;
    requests[0]->may_skip = true;
    return requests[0];
}

static void read_from_snapshots(const struct hidden_snapshots *record)
{
    for (size_t i = 0; i <= record->claim->volume_count; i++) {
        struct transfer *transfer = transfer_at(record->claim, i);
        transfer->volume.source = describe_snapshot(transfer->volume.source, op_arena(transfer->op));
        transfer->volume.source->id = (char *)record->ids[i];
    }
}

/* Makes the snapshots the transfers' sources, unless the member skips them. */
static int take_snapshots(struct source_claim *claim, bool *is_in_use, struct error *err)
{
    struct transfer *transfer = claim->transfer;
    struct hidden_snapshots record = list_hidden(claim);
    const SnapshotRequest *request = request_snapshots(&record);
    const bool freezes = is_directory_pool(request->volume) || claim->volume_count > 0;
    Covey__Internal__V1__SnapshotVolumeResponse *taken = NULL;
    claim->is_recorded = true;
    if (transfer_write(transfer, "source", write_records, &record, err) != STATUS_OK ||
        agent_snapshot_volume(transfer__route_to(transfer, transfer->from, freezes), request, &taken, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (str_eq(taken->consistency, CONSISTENCY_NONE)) {
        return error_set(err, STATUS_ABORTED, "%s: try again",
                         request->volume->kind == VOLUME_ROOT
                             ? "The instance was stopped by force while it was being copied"
                             : "An instance began to use the volume or was stopped while the volume was being copied, "
                               "or could not be paused");
    }
    *is_in_use = taken->in_use;
    if (taken->skipped && taken->in_use && claim->volume_count > 0 && !claim->accepts_inconsistent) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "The disks of the running instance would be copied at different times, because its storage pools "
                  "have no space for temporary snapshots");
        return error_hint_shell(err, "stop the instance first, free some space[, or add --allow-inconsistent]");
    }
    if (taken->skipped) {
        return STATUS_OK;
    }
    read_from_snapshots(&record);
    return transfer_write(transfer, "source-taken", write_taken, &record, err);
}

/* Users may have changed the source since an earlier run released it. */
static int find_earlier_snapshots(struct source_claim *claim, struct error *err)
{
    struct hidden_snapshots earlier = list_hidden(claim);
    if (op_taken_up(claim->transfer->op) &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_taken, &earlier, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (earlier.ids[0] != NULL) {
        claim->is_recorded = true;
        read_from_snapshots(&earlier);
    }
    return STATUS_OK;
}

static struct copies_pin *pin_snapshots(const struct source_claim *claim)
{
    const char **ids = NULL;
    size_t count = 0;
    for (size_t i = 0; i <= claim->volume_count; i++) {
        const struct transfer *transfer = transfer_at(claim, i);
        for (size_t k = 0; k <= transfer->snapshot_count; k++) {
            ids = (const char **)arena_grow(op_arena(transfer->op), (void *)ids, count, sizeof *ids);
            ids[count++] = (k == 0 ? &transfer->volume : &transfer->snapshots[k - 1])->source->id;
        }
    }
    return copies_pin(ids, count);
}

static void release_volumes(const struct source_claim *claim)
{
    for (size_t i = 0; i < claim->volume_count; i++) {
        if (claim->volumes[i]->volume.source->kind != VOLUME_SNAPSHOT) {
            return;
        }
    }
    if (claim->volume_job != NULL) {
        job_release(claim->volume_job, JOB_VOLUME_COPY);
    }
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
    claim->pin = pin_snapshots(claim);
    release_volumes(claim);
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
    if (find_earlier_snapshots(claim, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source_claim_admits_changes(claim) &&
        job_enter_phase(claim->job, JOB_PHASE_COPY, claim->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool tries =
        transfer->volume.source->kind != VOLUME_SNAPSHOT && (claim->volume_count > 0 || gains_from_snapshot(transfer));
    if (tries && take_snapshots(claim, &is_in_use, err) != STATUS_OK) {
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
        transfer_write(claim->transfer, "source-over", write_given_up, &(struct hidden_snapshots){claim},
                       ERROR_IGNORED) == STATUS_OK) {
        copies_remove_later(op_uuid(claim->transfer->op));
    }
    claim->is_recorded = false;
}
