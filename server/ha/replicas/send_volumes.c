/* See send_volumes.h. */
#include "send_volumes.h"

#include "send_repair.h"
#include "server/model/storage/xfs_pools.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/replica_exact.h"

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;
typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;

bool replica_keeps_base(const Covey__Internal__V1__PoolSpec *pool)
{
    return str_eq(pool->driver, "btrfs") || str_eq(pool->driver, "zfs") || pool_is_xfs(pool);
}

/* New snapshots are younger than a former replica, and ZFS sends differences only forwards in time. */
int replica_fetch(struct transfer *transfer, struct error *err)
{
    if (transfer->like != NULL) {
        return transfer_run(transfer, err);
    }
    if (transfer_run_volume(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer->like = transfer->volume.target;
    transfer->compare = false;
    return transfer_run_snapshots(transfer, err);
}

int replica_copy_spec(struct sql *sql, const VolumeSpec *live, int64_t pool, uint64_t member, const char *id,
                      struct arena *arena, VolumeSpec **out, struct error *err)
{
    VolumeSpec *copy = arena_memdup(arena, live, sizeof *live);
    copy->id = (char *)id;
    if (copy->kind == VOLUME_ROOT) {
        copy->project = (char *)default_project;
        copy->instance = arena_printf(arena, REPLICA_NAME_PREFIX "%s", id);
    }
    *out = copy;
    return pool_spec_of(sql, pool, member, &copy->pool, arena, err);
}

/* ---- the source ---- */

static int load_volume(struct sql *sql, const struct volume *volume, struct arena *arena, struct sent_volume *out,
                       struct error *err)
{
    *out = (struct sent_volume){.volume = volume};
    if (volume_spec(sql, volume, arena, &out->live, err) != STATUS_OK) {
        return (int)err->code;
    }
    char id[37];
    uuid_new(id);
    const struct volume_snapshot hidden = {.volume = arena_strdup(arena, id), .config = volume->config};
    out->source = volume_snapshot_spec(&hidden, out->live, arena);
    return STATUS_OK;
}

int sent_volumes_load_snapshots(struct sql *sql, struct sent_volumes *volumes, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < volumes->count && status == STATUS_OK; i++) {
        struct sent_volume *one = &volumes->items[i];
        const struct volume_snapshot_filter complete = {.volume = one->volume->id, .operation = ""};
        status =
            volume_snapshots_load(sql, &complete, op_arena(volumes->op), &one->snapshots, &one->snapshot_count, err);
    }
    return status;
}

int sent_volumes_load(struct sql *sql, struct op *op, const struct instance *instance, struct sent_volumes *out,
                      struct error *err)
{
    struct arena *arena = op_arena(op);
    struct followers followers;
    if (followers_load(sql, instance, arena, &followers, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = (struct sent_volumes){.op = op,
                                 .instance = instance->id,
                                 .uuid = instance_uuid(instance),
                                 .items = arena_alloc(arena, (followers.count + 1) * sizeof *out->items),
                                 .count = followers.count};
    for (size_t i = 0; i < followers.count; i++) {
        if (load_volume(sql, &followers.volumes[i], arena, &out->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return replica_parts_load(sql, instance->id, arena, &out->parts, err);
}

static bool is_same_volume(const struct volume *before, const struct volume *now)
{
    return now->id == before->id && now->member == before->member && now->pool_id == before->pool_id &&
           str_eq(now->volume, before->volume);
}

static int check_snapshots(struct sql *sql, const struct sent_volume *one, struct error *err)
{
    for (size_t i = 0; i < one->snapshot_count; i++) {
        int64_t count = 0;
        if (sql_get_int(sql, &count, err, "SELECT count(*) FROM storage_volumes_snapshots WHERE id = ?1", "i",
                        one->snapshots[i].id) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0) {
            return error_set(err, STATUS_ABORTED, "A snapshot of storage volume \"%s\" was deleted meanwhile",
                             one->volume->name);
        }
    }
    return STATUS_OK;
}

int sent_volumes_check(struct sql *sql, const struct sent_volumes *volumes, const struct instance *now,
                       struct error *err)
{
    struct followers followers;
    if (followers_load(sql, now, op_arena(volumes->op), &followers, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool same = followers.count == volumes->count;
    for (size_t i = 0; i < volumes->count && same; i++) {
        same = is_same_volume(volumes->items[i].volume, &followers.volumes[i]);
    }
    int status = same ? STATUS_OK : error_set(err, STATUS_ABORTED, "The instance's volumes were changed meanwhile");
    for (size_t i = 0; i < volumes->count && status == STATUS_OK; i++) {
        status = check_snapshots(sql, &volumes->items[i], err);
    }
    return status;
}

void sent_volumes_claim(const struct sent_volumes *volumes, struct job_request *request)
{
    for (size_t i = 0; i < volumes->count; i++) {
        const struct volume *volume = volumes->items[i].volume;
        const struct job_claim claim = {.kind = JOB_VOLUME_VISIT, .id = volume->id, .member = volume->member};
        job_request_add(request, claim, op_arena(volumes->op));
    }
}

static struct copy_owner owner_of(const struct sent_volumes *volumes, const struct sent_volume *one)
{
    return (struct copy_owner){.uuid = volumes->uuid, .project = "", .name = "", .pool_id = one->volume->pool_id};
}

int sent_volumes_record_sources(struct sql *sql, const struct sent_volumes *volumes, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < volumes->count && status == STATUS_OK; i++) {
        const struct sent_volume *one = &volumes->items[i];
        status = copy_add(sql, owner_of(volumes, one), VOLUME_SNAPSHOT, one->volume->member, one->source->id,
                          op_uuid(volumes->op), err);
    }
    return status;
}

void sent_volumes_add_to(const struct sent_volumes *volumes, SnapshotRequest *request)
{
    struct arena *arena = op_arena(volumes->op);
    request->n_others = volumes->count;
    request->others = arena_alloc(arena, (volumes->count + 1) * sizeof(void *));
    for (size_t i = 0; i < volumes->count; i++) {
        SnapshotRequest *other = arena_alloc(arena, sizeof *other);
        covey__internal__v1__snapshot_volume_request__init(other);
        other->volume = volumes->items[i].live;
        other->snapshot = volumes->items[i].source;
        request->others[i] = other;
    }
}

/* The snapshot has no record if another replica has kept it. It is marked for removal if that replica has been replaced
 * since, but still exists, because the update has pinned it. */
int replica_source_keep(struct sql *sql, const Covey__Internal__V1__PoolSpec *pool, const struct replica_part *source,
                        struct error *err)
{
    if (!replica_keeps_base(pool)) {
        return STATUS_OK;
    }
    if (sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1", "s", source->volume) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_changes(sql) > 0 ? replica_part_add(sql, source, err) : STATUS_OK;
}

int sent_volumes_keep_sources(struct sql *sql, const struct sent_volumes *volumes, int64_t taken_ns, struct error *err)
{
    for (size_t i = 0; i < volumes->count; i++) {
        const struct sent_volume *one = &volumes->items[i];
        const struct replica_part part = {.instance = volumes->instance,
                                          .kind = PART_SOURCE,
                                          .of = one->volume->id,
                                          .member = one->volume->member,
                                          .pool_id = one->volume->pool_id,
                                          .volume = one->source->id,
                                          .taken_ns = taken_ns};
        if (replica_source_keep(sql, one->live->pool, &part, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- one member ---- */

static VolumeSpec *former_copy(const struct sent_volumes *volumes, const struct sent_volume *one)
{
    const struct replica_part *former = replica_parts_find(&volumes->parts, one->transfer.member, one->volume->id, 0);
    return former != NULL ? replica_volume(&one->transfer, former->volume) : NULL;
}

static int begin_volume(struct sql *sql, const struct sent_volumes *volumes, struct sent_volume *one, uint64_t member,
                        struct error *err)
{
    struct arena *arena = op_arena(volumes->op);
    struct transfer *transfer = &one->transfer;
    struct volume there = *one->volume;
    VolumeSpec *target = NULL;
    transfer_init(transfer, volumes->op);
    there.member = member;
    there.volume = transfer->id;
    if (volume_spec(sql, &there, arena, &target, err) != STATUS_OK ||
        transfer_from_member(sql, transfer, one->volume->member, one->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer_to_custom(transfer, member, owner_of(volumes, one), target);
    transfer->like = former_copy(volumes, one);
    transfer->keep_base = true;
    for (size_t i = 0; i < one->snapshot_count; i++) {
        const struct volume_snapshot *snapshot = &one->snapshots[i];
        if (replica_parts_find(&volumes->parts, member, one->volume->id, snapshot->id) == NULL) {
            const struct transfer_part part = {.row = snapshot->id,
                                               .source = volume_snapshot_spec(snapshot, one->live, arena)};
            transfer_add_snapshot(transfer, part);
        }
    }
    return transfer_record(sql, transfer, err);
}

int sent_volumes_begin(struct sql *sql, struct sent_volumes *volumes, uint64_t member, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < volumes->count && status == STATUS_OK; i++) {
        status = begin_volume(sql, volumes, &volumes->items[i], member, err);
    }
    return status;
}

static int fetch_volume(const struct sent_volumes *volumes, struct sent_volume *one, bool repairs, struct error *err)
{
    struct transfer *transfer = &one->transfer;
    for (size_t i = 0; i < one->snapshot_count && repairs; i++) {
        const struct volume_snapshot *snapshot = &one->snapshots[i];
        const struct replica_part *copy =
            replica_parts_find(&volumes->parts, transfer->member, one->volume->id, snapshot->id);
        VolumeSpec *source = volume_snapshot_spec(snapshot, one->live, op_arena(volumes->op));
        if (copy != NULL && replica_repair_snapshot(transfer, source, copy->volume, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    transfer->compare = repairs;
    return replica_fetch(transfer, err);
}

int sent_volumes_fetch(struct sent_volumes *volumes, bool repairs, struct error *err)
{
    for (size_t i = 0; i < volumes->count; i++) {
        if (fetch_volume(volumes, &volumes->items[i], repairs, err) != STATUS_OK) {
            return error_prefix(err, "Storage volume \"%s\"", volumes->items[i].volume->name);
        }
    }
    return STATUS_OK;
}

static int add_copies(struct sql *sql, const struct sent_volumes *volumes, const struct sent_volume *one,
                      int64_t taken_ns, struct error *err)
{
    const struct transfer *transfer = &one->transfer;
    struct replica_part part = {.instance = volumes->instance,
                                .kind = PART_VOLUME,
                                .of = one->volume->id,
                                .member = transfer->member,
                                .pool_id = one->volume->pool_id,
                                .volume = transfer->id,
                                .taken_ns = taken_ns};
    int status = replica_part_add(sql, &part, err);
    for (size_t i = 0; i < transfer->snapshot_count && status == STATUS_OK; i++) {
        part.kind = PART_SNAPSHOT;
        part.snapshot = transfer->snapshots[i].row;
        part.volume = transfer->snapshots[i].target->id;
        status = replica_part_add(sql, &part, err);
    }
    return status;
}

int sent_volumes_arrived(struct sql *sql, const struct sent_volumes *volumes, int64_t taken_ns, struct error *err)
{
    for (size_t i = 0; i < volumes->count; i++) {
        if (transfer_claim(sql, &volumes->items[i].transfer, err) != STATUS_OK ||
            add_copies(sql, volumes, &volumes->items[i], taken_ns, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
