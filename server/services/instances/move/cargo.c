/* See cargo.h. The new volumes of followers are recorded under the instance's UUID, so they are given up and removed
 * together with its new root. */
#include "cargo.h"

#include "project_volumes.h"
#include "server/services/transfer/passes.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/task.h"

struct follower {
    struct volume volume; /* as it is before the move */
    struct transfer transfer;
    bool mirrored; /* in a live move, QEMU copies its disk */
};

/* ---- finding and locking ---- */

struct search {
    struct cargo *cargo;
    int64_t instance;
};

static int list_followers(struct sql *sql, const struct cargo *cargo, const struct instance *now,
                          const struct instance *there, struct volume **out, size_t *count, struct error *err)
{
    struct arena *arena = op_arena(cargo->op);
    const int status = destination_followers(sql, now, cargo->to, there, arena, out, count, err);
    if (status != STATUS_OK || !cargo->to->live || there->member == now->member) {
        return status;
    }
    return volumes_add_shared(sql, now->project_id, now->id, now->member, &there->expanded.devices, arena, out, count,
                              err);
}

static int read_followers(struct sql *sql, void *ud, struct error *err)
{
    const struct search *search = ud;
    struct cargo *cargo = search->cargo;
    struct arena *arena = op_arena(cargo->op);
    struct instance *now = NULL, there;
    struct volume *volumes = NULL;
    size_t count = 0;
    if (instance_load_id(sql, search->instance, arena, &now, err) != STATUS_OK ||
        destination_compose(sql, now, cargo->to, arena, &there, err) != STATUS_OK ||
        list_followers(sql, cargo, now, &there, &volumes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    cargo->moved = volumes;
    cargo->moved_count = count;
    if (project_volumes_differ(sql, now, &there) &&
        project_volumes_list(sql, now, &there, arena, &cargo->moved, &cargo->moved_count, err) != STATUS_OK) {
        return (int)err->code;
    }

    cargo->followers = arena_alloc(arena, (count + 1) * sizeof *cargo->followers);
    cargo->count = count;
    for (size_t i = 0; i < count; i++) {
        cargo->followers[i].volume = volumes[i];
        transfer_init(&cargo->followers[i].transfer, cargo->op);
        cargo->followers[i].transfer.moves = !cargo->to->live;
    }
    return STATUS_OK;
}

int cargo_claim_volumes(struct op *op, const struct instance *instance, const struct volume *volumes, size_t count,
                        struct job **out, struct error *err)
{
    const struct volume **list = arena_alloc(op_arena(op), (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        list[i] = &volumes[i];
    }
    return volumes_hold_for_move(list, count, instance_uuid(instance), out, err);
}

int cargo_lock(struct cargo *cargo, struct op *op, const struct instance *instance, const struct destination *to,
               struct error *err)
{
    struct search search = {cargo, instance->id};
    *cargo = (struct cargo){.op = op, .to = to};
    if (to->abandoned || !volumes_any_attached(&instance->expanded.devices, op_arena(op))) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_followers, &search, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return cargo_claim_volumes(op, instance, cargo->moved, cargo->moved_count, &cargo->job, err);
}

void cargo_unlock(struct cargo *cargo)
{
    job_end(&cargo->job);
}

/* ---- the writes ---- */

/* Loads the followers again. A profile or another instance may have changed which volumes they are. */
static int reload_followers(struct sql *sql, const struct cargo *cargo, const struct instance *now,
                            const struct instance *there, struct volume **out, struct error *err)
{
    size_t count = 0;
    if (list_followers(sql, cargo, now, there, out, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool same = count == cargo->count;
    for (size_t i = 0; i < count && same; i++) {
        same = (*out)[i].id == cargo->followers[i].volume.id;
    }
    return same ? STATUS_OK
                : error_set(err, STATUS_ABORTED, "The storage volumes that follow the instance were changed meanwhile");
}

static struct copy_owner owner_of(const struct instance *instance, const struct volume *volume)
{
    return (struct copy_owner){.uuid = instance_uuid(instance), .project = "", .name = "", .pool_id = volume->pool_id};
}

static int plan_follower(struct sql *sql, struct cargo *cargo, struct follower *follower, const struct instance *there,
                         struct error *err)
{
    const struct volume_snapshot_filter all = {.volume = follower->volume.id, .operation = "", .leaving = true};
    struct transfer *transfer = &follower->transfer;
    struct arena *arena = op_arena(transfer->op);
    Covey__Internal__V1__VolumeSpec *source = NULL, *target = NULL;
    struct volume moved = follower->volume;
    moved.member = there->member;
    moved.volume = transfer->id;
    if (volume_spec(sql, &follower->volume, arena, &source, err) != STATUS_OK ||
        volume_spec(sql, &moved, arena, &target, err) != STATUS_OK ||
        transfer_from_member(sql, transfer, follower->volume.member, source, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer_to_custom(transfer, there->member, owner_of(there, &moved), target);
    transfer->subject = arena_printf(arena, "Storage volume \"%s/%s\"", moved.pool, moved.name);
    if (volume_task_add_snapshots(sql, transfer, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (moved.remote) {
        transfer_keep_snapshots(transfer);
    }
    replica_swap_plan_volume(&cargo->swap, &moved, transfer);
    return transfer_record(sql, transfer, err);
}

int cargo_record(struct sql *sql, struct cargo *cargo, const struct instance *now, const struct instance *there,
                 struct error *err)
{
    struct volume *volumes = NULL;
    if (reload_followers(sql, cargo, now, there, &volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < cargo->count; i++) {
        cargo->followers[i].volume = volumes[i];
        if (plan_follower(sql, cargo, &cargo->followers[i], there, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static struct follower *find_follower(const struct cargo *cargo, const char *volume)
{
    for (size_t i = 0; i < cargo->count; i++) {
        if (str_eq(cargo->followers[i].transfer.volume.source->id, volume)) {
            return &cargo->followers[i];
        }
    }
    return NULL;
}

/* A volume that does not follow is another one on the target, with the same name. The guest must not notice that, so
 * it must be an ISO of the same size, or detached. */
static Covey__Internal__V1__VolumeSpec *find_twin(const Covey__Internal__V1__DeviceVolume *disk, bool is_detached,
                                                  const Covey__Internal__V1__InstanceSpec *target)
{
    for (size_t i = 0; i < target->n_volumes; i++) {
        Covey__Internal__V1__VolumeSpec *other = target->volumes[i]->volume;
        if (str_eq(target->volumes[i]->device, disk->device) &&
            (is_detached || (disk->volume->iso && other->iso && other->size == disk->volume->size))) {
            return other;
        }
    }
    return NULL;
}

int cargo_attach(struct cargo *cargo, const Covey__Internal__V1__InstanceSpec *source,
                 Covey__Internal__V1__InstanceSpec *target, struct error *err)
{
    struct arena *arena = op_arena(cargo->op);
    Covey__Internal__V1__DeviceVolume **disks = arena_alloc(arena, (source->n_volumes + 1) * sizeof(void *));
    struct device_set devices = {0}; /* as the machine has them, without the changes that are pending */
    devices_from_map(&devices, source->devices, source->n_devices, arena);
    for (size_t i = 0; i < source->n_volumes; i++) {
        const Covey__Internal__V1__DeviceVolume *disk = source->volumes[i];
        const struct device_settings *device = devices_find(&devices, disk->device);
        const bool is_detached = volume_is_detached(device);
        struct follower *follower = find_follower(cargo, disk->volume->id);
        disks[i] = arena_alloc(arena, sizeof *disks[i]);
        covey__internal__v1__device_volume__init(disks[i]);
        disks[i]->device = disk->device;
        disks[i]->volume = follower != NULL ? follower->transfer.volume.target : find_twin(disk, is_detached, target);
        if (disks[i]->volume == NULL) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "The volume of device \"%s\" cannot move live: volumes.follow is false, or another "
                             "instance attaches it too",
                             disk->device);
        }
        if (follower != NULL && !is_detached && !disk->volume->iso && !volume_flag(&device->options, "readonly")) {
            follower->mirrored = true;
        }
    }
    target->volumes = disks;
    target->n_volumes = source->n_volumes;
    return STATUS_OK;
}

int cargo_switch(struct sql *sql, const struct cargo *cargo, const struct instance *now, const struct instance *there,
                 struct error *err)
{
    struct volume *volumes = NULL;
    if (reload_followers(sql, cargo, now, there, &volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Project and member change together, because a name may be taken in between. */
    const bool changes_project = project_volumes_differ(sql, now, there);
    for (size_t i = 0; i < cargo->count; i++) {
        const struct transfer *transfer = &cargo->followers[i].transfer;
        if (transfer_claim(sql, transfer, err) != STATUS_OK ||
            volume_switch_content(sql, &volumes[i], transfer, err) != STATUS_OK ||
            (!changes_project && sql_exec(sql, err, "UPDATE storage_volumes SET node_id = ?2 WHERE id = ?1", "ii",
                                          volumes[i].id, (int64_t)there->member) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the data ---- */

static size_t list_transfers(struct cargo *cargo, struct transfer *root, struct transfer ***out)
{
    struct transfer **transfers = arena_alloc(op_arena(cargo->op), (cargo->count + 1) * sizeof(void *));
    size_t count = 0;
    if (root != NULL) {
        transfers[count++] = root;
    }
    for (size_t i = 0; i < cargo->count; i++) {
        transfers[count++] = &cargo->followers[i].transfer;
    }
    *out = transfers;
    return count;
}

int cargo_copy_in_use(struct cargo *cargo, struct transfer *root, struct error *err)
{
    struct transfer **transfers = NULL;
    const size_t count = list_transfers(cargo, root, &transfers);
    cargo->in_passes = true;
    if (replica_swap_check_snapshots(&cargo->swap, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfers_run_in_use(transfers, count, err);
}

int cargo_copy(struct cargo *cargo, struct transfer *root, struct error *err)
{
    struct transfer **transfers = NULL;
    const size_t count = list_transfers(cargo, root, &transfers);
    if (!cargo->in_passes && replica_swap_check_snapshots(&cargo->swap, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if ((cargo->in_passes ? transfer_run_last_pass : transfer_run)(transfers[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A last pass would refuse the volume, because the machine may have it open. It is fetched like a refresh instead. */
static int copy_read_only(struct transfer *transfer, struct error *err)
{
    transfer->like = transfer->replica;
    transfer->replica = NULL;
    return transfer_run_volume(transfer, err);
}

int cargo_copy_without_disks(struct cargo *cargo, struct transfer *root, struct error *err)
{
    if (replica_swap_check_snapshots(&cargo->swap, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < cargo->count; i++) {
        struct follower *follower = &cargo->followers[i];
        if (transfer_run_snapshots(&follower->transfer, err) != STATUS_OK ||
            (follower->mirrored ? transfer_run_without_disk : copy_read_only)(&follower->transfer, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (transfer_run_snapshots(root, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_run_without_disk(root, err);
}

struct arrival {
    struct arena *arena;
    int64_t id;
    struct volume *volume;
};

static int read_arrival(struct sql *sql, void *ud, struct error *err)
{
    struct arrival *in = ud;
    return volume_load(sql, in->id, in->arena, &in->volume, err);
}

void cargo_announce_volumes(struct op *op, const struct volume *volumes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct arrival in = {op_arena(op), volumes[i].id, NULL};
        /* This fails if the leader has changed, and a new leader describes every volume. */
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_arrival, &in, NULL, ERROR_IGNORED) == STATUS_OK) {
            volume_describe(volume_url(in.volume, "custom", in.arena), in.volume->project);
            volume_name_follow(in.volume);
            volume_lifecycle(op_requestor(op), "storage-volume-updated", in.volume, NULL, NULL);
        }
    }
}

void cargo_finish(const struct cargo *cargo)
{
    cargo_announce_volumes(cargo->op, cargo->moved, cargo->moved_count);
}
