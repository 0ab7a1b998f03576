/* A member of this cluster as the source of a transfer. The destination copies a volume that it has itself, and pulls
 * any other directly from its member. */
#include "source.h"

#include "server/cluster/members.h"
#include "server/model/storage/volume_disks.h"
#include "server/model/storage/xfs_pools.h"

int transfer__check_source_online(const struct transfer *transfer, struct error *err)
{
    if (!member_online(the_daemon, transfer->from)) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline",
                             transfer->from_name);
    }
    return STATUS_OK;
}

int transfer__name_failure(const struct transfer *transfer, struct error *err)
{
    return transfer->subject != NULL ? error_prefix(err, "%s", transfer->subject) : (int)err->code;
}

/* Fetches a snapshot or a custom volume. `like` may be NULL. */
static int fetch_part(struct transfer *transfer, const struct transfer_part *part,
                      Covey__Internal__V1__VolumeSpec *like, struct error *err)
{
    if (transfer__follows_snapshot(transfer, part)) {
        return transfer__run_from_snapshot(transfer, part, err);
    }
    if (transfer->from == transfer->member) {
        Covey__Internal__V1__CopyVolumeRequest request = COVEY__INTERNAL__V1__COPY_VOLUME_REQUEST__INIT;
        request.source = part->source;
        request.target = part->target;
        return agent_copy_volume(transfer__route(transfer), &request, NULL, err);
    }
    if (transfer__check_source_online(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__PullVolumeRequest request = COVEY__INTERNAL__V1__PULL_VOLUME_REQUEST__INIT;
    request.source = part->source;
    request.target = part->target;
    request.address = (char *)transfer->from_address;
    request.like = like;
    request.compare = transfer->compare;
    request.after = transfer__preceding(transfer, part);
    request.keep_base = transfer->keep_base && part == &transfer->volume;
    return agent_pull_volume(transfer__route(transfer), &request, NULL, err) == STATUS_OK
               ? STATUS_OK
               : transfer__name_failure(transfer, err);
}

static int fetch_root(struct transfer *transfer, struct error *err)
{
    if (transfer__follows_snapshot(transfer, &transfer->volume)) {
        return transfer__run_from_snapshot(transfer, &transfer->volume, err);
    }
    const struct agent_route route = transfer__route_to(transfer, transfer->member, transfer->freezes_source);
    if (transfer->from == transfer->member) {
        Covey__Internal__V1__CreateInstanceRequest request = COVEY__INTERNAL__V1__CREATE_INSTANCE_REQUEST__INIT;
        request.source = transfer->volume.source;
        request.like = transfer->like;
        return transfer__create_root(transfer, route, &request, err);
    }
    if (transfer__check_source_online(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    request.spec = transfer->instance;
    request.source = transfer->moved;
    request.volume = transfer->moved == NULL ? transfer->volume.source : NULL;
    request.address = (char *)transfer->from_address;
    request.like = transfer->like;
    request.keep_base = transfer->keep_base;
    request.compare = transfer->compare;
    request.after = transfer__preceding(transfer, &transfer->volume);
    return agent_pull_instance(route, &request, NULL, err);
}

/* The disk has arrived first. Each snapshot starts from the next newer state, with which it shares the most. The
 * files are compared, because a btrfs stream backwards in time repeats all of an extent that was often changed. */
static int fetch_snapshots_backwards(struct transfer *transfer, struct error *err)
{
    Covey__Internal__V1__VolumeSpec *newer = transfer->volume.target;
    transfer->compare = true;
    for (size_t i = transfer->snapshot_count; i-- > 0; newer = transfer->snapshots[i].target) {
        if (fetch_part(transfer, &transfer->snapshots[i], newer, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int fetch_snapshots(struct transfer *transfer, struct error *err)
{
    Covey__Internal__V1__VolumeSpec *like = transfer->replica != NULL ? transfer->replica : transfer->like;
    if (like == transfer->volume.target && volume_has_disk(like)) {
        return fetch_snapshots_backwards(transfer, err);
    }
    /* XFS has no streams, so only a snapshot that begins as a clone of the one before it shares its data. */
    const bool chains = like == NULL && pool_is_xfs(transfer->volume.target->pool);
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        if (fetch_part(transfer, &transfer->snapshots[i], like, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (chains) {
            like = transfer->snapshots[i].target;
        }
    }
    return STATUS_OK;
}

static int fetch_volume(struct transfer *transfer, struct error *err)
{
    const struct transfer_part *volume = &transfer->volume;
    if (transfer->replica != NULL && transfer->passes == PASSES_NONE) {
        return transfer__run_from_replica(transfer, err);
    }
    if (transfer->instance != NULL) {
        return fetch_root(transfer, err);
    }
    if (fetch_part(transfer, volume, transfer->like, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("volume:brought");
    if (volume->target->block && volume->target->size != volume->source->size) {
        return agent_resize_volume(transfer__route(transfer), volume->target, NULL, err);
    }
    return STATUS_OK;
}

int transfer_from_member(struct sql *sql, struct transfer *transfer, uint64_t member,
                         Covey__Internal__V1__VolumeSpec *volume, struct error *err)
{
    static const struct transfer_source source = {.fetch_snapshots = fetch_snapshots, .fetch_volume = fetch_volume};
    transfer->source = &source;
    transfer->volume.source = volume;
    transfer->from = member;
    transfer->from_address = transfer->from_name = "";
    struct sql_stmt *s = sql_query(sql, "SELECT address, name FROM nodes WHERE id = ?1", "i", (int64_t)member);
    if (sql_next(s)) {
        transfer->from_address = arena_strdup(op_arena(transfer->op), sql_text(s, 0));
        transfer->from_name = arena_strdup(op_arena(transfer->op), sql_text(s, 1));
    }
    return sql_done(s, err);
}
