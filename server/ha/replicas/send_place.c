/* See send_place.h. */
#include "send_place.h"

#include "lost_replicas.h"
#include "sending.h"
#include "server/core/operations/operations.h"
#include "server/services/instances/move/replica_swap.h"
#include "server/services/transfer/route.h"
#include "server/services/transfer/transfer.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/snapshots.h"

struct missing_snapshot {
    const struct snapshot_owner *owner;
    struct snapshot_selection row;
    bool is_of_root;
};

struct keeping {
    const struct sending *update;
    struct arena *arena;
    struct older_source older;
    struct missing_snapshot *missing;
    size_t missing_count;
};

int send_place_keep_newer(struct sql *sql, int64_t instance, const struct older_source *older, struct arena *arena,
                          struct error *err)
{
    struct instance *now = NULL;
    const char *own = NULL;
    if (instance_load_id(sql, instance, arena, &now, err) != STATUS_OK ||
        lineage_load(sql, instance, arena, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(own, older->own)) {
        return error_set(err, STATUS_ABORTED, "The instance has continued from another copy meanwhile");
    }
    return lost_replicas_continue(sql, now, older->place != NULL ? older->place : "", arena, err);
}

/* ---- the snapshots that an older disk lacks ---- */

static int examine_snapshot(struct keeping *in, struct missing_snapshot snapshot,
                            const Covey__Internal__V1__VolumeSpec *volume, struct error *err)
{
    const struct sending *update = in->update;
    const struct agent_route route = to_agent_until_cancelled(update->op, update->instance->member, TRANSFER_MS);
    struct error why = ERROR_INIT;
    const int status = replica_check_files(route, volume, true, &why);
    if (status == STATUS_NOT_FOUND) {
        in->missing = arena_grow(in->arena, in->missing, in->missing_count, sizeof snapshot);
        in->missing[in->missing_count++] = snapshot;
    } else if (status != STATUS_OK && status != STATUS_DATA_LOSS) {
        *err = why;
        return status;
    }
    return STATUS_OK;
}

static int find_missing_snapshots(struct keeping *in, struct error *err)
{
    const struct sending *update = in->update;
    int status = STATUS_OK;
    for (size_t i = 0; i < update->snapshot_count && status == STATUS_OK; i++) {
        const struct snapshot *one = &update->snapshots[i];
        const struct missing_snapshot snapshot = {
            &instance_snapshot_owner, {.id = one->id, .object = update->instance->id, .operation = ""}, true};
        status = examine_snapshot(in, snapshot, snapshot_volume(one->volume, update->spec, in->arena), err);
    }
    for (size_t k = 0; k < update->volumes.count; k++) {
        const struct sent_volume *volume = &update->volumes.items[k];
        for (size_t i = 0; i < volume->snapshot_count && status == STATUS_OK; i++) {
            const struct volume_snapshot *one = &volume->snapshots[i];
            const struct missing_snapshot snapshot = {
                &volume_snapshot_owner, {.id = one->id, .object = volume->volume->id, .operation = ""}, false};
            status = examine_snapshot(in, snapshot, volume_snapshot_spec(one, volume->live, in->arena), err);
        }
    }
    return status;
}

/* No new replica could get such a snapshot. The row stays if a replica still has it, because that copy would go too. */
static int drop_snapshot(struct sql *sql, const struct keeping *in, const struct missing_snapshot *one,
                         struct error *err)
{
    struct snapshot_target target = {.arena = in->arena};
    int64_t copies = 0;
    if (sql_get_int(sql, &copies, err,
                    one->is_of_root
                        ? "SELECT count(*) FROM instances_replicas WHERE instance_id = ?1 AND snapshot_id = ?2"
                        : "SELECT count(*) FROM instances_replicas_parts WHERE instance_id = ?1 AND snapshot_id = ?2",
                    "ii", in->update->instance->id, one->row.id) != STATUS_OK) {
        return (int)err->code;
    }
    if (copies > 0 || snapshot_target_load(one->owner, sql, one->row, &target, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK; /* the latter: it was deleted meanwhile */
    }
    one->owner->emit(&target, "deleted", op_requestor(in->update->op), NULL);
    return snapshot_rows_drop(sql, one->owner->table, one->row, NULL, err);
}

/* ---- the update ---- */

static int write_newer_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct keeping *in = ud;
    int status = send_place_keep_newer(sql, in->update->instance->id, &in->older, in->arena, err);
    for (size_t i = 0; i < in->missing_count && status == STATUS_OK; i++) {
        status = drop_snapshot(sql, in, &in->missing[i], err);
    }
    return status;
}

static struct replica_sources mark_sources(struct op *op, const struct instance *instance,
                                           const Covey__Internal__V1__SnapshotVolumeRequest *sent, const char *lineage)
{
    Covey__Internal__V1__VolumeSpec **volumes =
        (Covey__Internal__V1__VolumeSpec **)arena_alloc(op_arena(op), (sent->n_others + 1) * sizeof(void *));
    volumes[0] = sent->volume;
    for (size_t i = 0; i < sent->n_others; i++) {
        volumes[i + 1] = sent->others[i]->volume;
    }
    return source_places_write(to_agent_until_cancelled(op, instance->member, TRANSFER_MS), instance, volumes,
                               sent->n_others + 1, lineage, op_arena(op));
}

/* The old marks are the only evidence, so they stay until the replicas are safe. */
int send_place_advance(struct sending *update, struct error *err)
{
    struct op *op = update->op;
    const struct instance *instance = update->instance;
    struct keeping in = {.update = update, .arena = op_arena(op)};
    if (source_places_find_older(op, instance->id, in.arena, &in.older, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.older.place == NULL) {
        update->sources = mark_sources(op, instance, &update->snapshot, update->lineage);
        return STATUS_OK;
    }
    const char *step = arena_printf(in.arena, "older-%s", update->source);
    if (find_missing_snapshots(&in, err) != STATUS_OK ||
        op_write(op, step, write_newer_kept, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    error_set(err, STATUS_ABORTED, "A disk of %s %s, so newer replicas are now -lost copies", instance->member_name,
              in.older.lacks_source ? "has lost a volume" : "may have gone back to an older state");
    log_warn("replicas.older_source", "project=%s instance=%s text=\"%s\"", instance->project, instance->name,
             err->text);
    return STATUS_ABORTED;
}
