/* See replica_service.h. The handlers run on the agent's worker threads, and block. */
#include "replica_service.h"

#include "covey/internal/v1/replica_copies.rpc.h"
#include "disk_users.h"
#include "proto/core/proc.h"
#include "proto/core/time_units.h"
#include "replica_changes.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/drivers/xfs_reserve.h"
#include "server/agent/storage/emptiness.h"
#include "server/agent/storage/empty_root.h"
#include "server/agent/storage/held_volumes.h"
#include "server/agent/storage/place_marks.h"
#include "server/agent/storage/quiesce.h"
#include "server/agent/storage/removal.h"
#include "server/agent/storage/tree_size.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_scan.h"
#include "server/agent/storage/volume_visits.h"
#include "server/agent/system/host_context.h"
#include "server/model/storage/volume_disks.h"
#include "server/model/storage/xfs_pools.h"
#include "volume_copies.h"
#include <dirent.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <unistd.h>

typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;

enum {
    GROWTH_PERCENT = 10, /* of a volume between its measurement and its copy */
    /* A stalled target must not keep the instance frozen. Each byte is read several times, or sent to every target. */
    HOLD_MS_MIN = 5 * 60 * 1000,
    HOLD_BYTES_PER_MS = 2000,
    HOLD_POLL_MS = 20,
    MEASURE_STEP_MS = 500, /* between checks for a cancellation */
};

/* ---- HoldVolumes ---- */

struct hold_part {
    const SnapshotRequest *request;
    struct opened_volume volume;
    int64_t bytes; /* that a copy takes; 0 if the pool clones */
    struct volume_reading reading;
    struct held_volume held;
    struct volume_visit *exclusion;
};

struct hold {
    struct host *host;
    struct hold_part *parts; /* the root first */
    size_t count;
    int64_t bytes;
    char *key; /* of the instance; owned */
};

static int open_parts(struct hold *hold, const SnapshotRequest *request, struct error *err)
{
    while (hold->count <= request->n_others) {
        struct hold_part *part = &hold->parts[hold->count];
        *part = (struct hold_part){.request = hold->count == 0 ? request : request->others[hold->count - 1]};
        hold->count++;
        if (volume__open_existing(hold->host, part->request->volume, VOLUME_FILES, &part->volume, err) != STATUS_OK ||
            volume__check_files(&part->volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (part->request->snapshot == NULL || volume__is_root(part->volume.spec) != (part == hold->parts)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The request needs one root, and a snapshot of each volume");
        }
        const struct pool *pool = &part->volume.pool;
        part->bytes = pool__clones(pool) ? 0 : volume_scan__copy_bytes(pool, part->volume.path);
        hold->bytes += part->bytes;
    }
    return STATUS_OK;
}

/* Returns the name of a pool that has no space for its copies, or NULL. */
static const char *find_full_pool(const struct hold *hold)
{
    for (size_t i = 0; i < hold->count; i++) {
        const struct pool *pool = &hold->parts[i].volume.pool;
        int64_t bytes = 0;
        for (size_t k = 0; k < hold->count; k++) {
            bytes += str_eq(hold->parts[k].volume.pool.folder, pool->folder) ? hold->parts[k].bytes : 0;
        }
        if (!pool__clones(pool) && !volume_scan__fits(pool, bytes, GROWTH_PERCENT)) {
            return hold->parts[i].volume.spec->pool->name;
        }
    }
    return NULL;
}

/* Freezing stops only the instance's own processes. Clients reach all its volumes through its root. */
static int exclude_clients(struct hold *hold, struct error *err)
{
    const InstanceSpec *instance = &hold->parts[0].volume.instance;
    hold->key = instances__key(instance->project, instance->name);
    for (size_t i = 0; i < hold->count; i++) {
        struct hold_part *part = &hold->parts[i];
        if (volume_visits__exclude(hold->host, i == 0 ? hold->key : part->volume.spec->id, &part->exclusion, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int hold_part(struct host *host, struct hold_part *part, struct error *err)
{
    if (pool__clones(&part->volume.pool)) {
        return volumes__snapshot_frozen(host, part->request, err);
    }
    if (volumes__read_begin(part->volume.path, &part->reading, err) != STATUS_OK) {
        return (int)err->code;
    }
    part->held = (struct held_volume){.snapshot = part->request->snapshot->id, .path = part->volume.path};
    held_volumes__add(&part->held);
    return STATUS_OK;
}

static int hold_frozen(const struct hold *hold, const struct quiesce *quiesce, struct rpc_call *call, struct error *err)
{
    Covey__Internal__V1__SnapshotVolumeResponse begun = COVEY__INTERNAL__V1__SNAPSHOT_VOLUME_RESPONSE__INIT;
    begun.consistency = (char *)quiesce->consistency;
    const int64_t until_ms = time_mono_ms() + HOLD_MS_MIN + hold->bytes / HOLD_BYTES_PER_MS;
    for (size_t i = 0; i < hold->count; i++) {
        if (hold_part(hold->host, &hold->parts[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    log_info("volume.hold", "instance=%s bytes=%lld", hold->parts[0].volume.instance.name, (long long)hold->bytes);
    if (rpc_send(call, &begun.base, err) != STATUS_OK) {
        return (int)err->code;
    }
    while (!rpc_call_cancelled(call) && !host_job_is_wanted(quiesce->job) && time_mono_ms() < until_ms) {
        usleep(HOLD_POLL_MS * 1000);
    }
    return STATUS_OK;
}

static int hold_volumes(struct rpc_call *call, const SnapshotRequest *request,
                        Covey__Internal__V1__SnapshotVolumeResponse **response, struct error *err, void *ud)
{
    struct hold hold = {.host = ud,
                        .parts = arena_alloc(rpc_arena(call), (request->n_others + 1) * sizeof *hold.parts)};
    struct quiesce quiesce = {0};
    int status = open_parts(&hold, request, err);
    const char *full_pool = status == STATUS_OK ? find_full_pool(&hold) : NULL;
    if (full_pool != NULL) {
        const InstanceSpec *instance = &hold.parts[0].volume.instance;
        const struct host_job_request pause = {.kind = HOST_JOB_PAUSE, .spec = instance, .call = call};
        const bool frozen =
            exclude_clients(&hold, err) == STATUS_OK && quiesce__begin_paused(ud, pause, &quiesce, err) == STATUS_OK;
        disk_users__report_long_pause(instance, full_pool, frozen && quiesce.capture != NULL);
        status = frozen ? hold_frozen(&hold, &quiesce, call, err) : (int)err->code;
        disk_users__report_long_pause(instance, full_pool, false);
    }
    for (size_t i = 0; i < hold.count; i++) { /* before the thaw: a volume that is still held has not changed */
        held_volumes__remove(&hold.parts[i].held);
        volumes__read_end(&hold.parts[i].reading);
    }
    quiesce__end(&quiesce);
    for (size_t i = 0; i < hold.count; i++) {
        volume_visit_end(hold.parts[i].exclusion);
        volume__close(&hold.parts[i].volume);
    }
    free(hold.key);
    return status;
}

/* ---- updates that free space ---- */

static int measure_volume(struct rpc_call *call, const VolumeSpec *request, Covey__Internal__V1__VolumeUsage **response,
                          struct error *err, void *ud)
{
    AUTO(volume__close) struct opened_volume volume;
    if (volume__open_existing(ud, request, VOLUME_FILES, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__volume_usage__init(*response);
    (*response)->used = -1;
    struct tree_size *tree = tree_size__create(arena_printf(rpc_arena(call), "%s/rootfs", volume.path));
    while (!rpc_call_cancelled(call) && !tree_size__step(tree, MEASURE_STEP_MS, &(*response)->used)) {
    }
    tree_size__destroy(tree);
    return STATUS_OK;
}

static int lend_reserve(struct rpc_call *call, const PoolSpec *request, Covey__V1__Empty **response, struct error *err,
                        void *ud)
{
    const struct host *host = ud;
    const Covey__V1__Empty begun = COVEY__V1__EMPTY__INIT;
    struct pool pool;
    struct xfs_loan loan;
    int status = pool__open(ud, request, &pool, err);
    if (status == STATUS_OK && pool_is_xfs(request)) {
        removal__await_space(&pool); /* the failed attempt */
    }
    if (status == STATUS_OK && pool_is_xfs(request) && xfs_reserve__lend(pool.folder, &loan)) {
        status = rpc_send(call, &begun.base, err);
        while (status == STATUS_OK && !rpc_call_cancelled(call) && !host->stopping) {
            usleep(HOLD_POLL_MS * 1000);
        }
        xfs_reserve__recall(&loan);
    }
    pool__close(&pool);
    return status;
}

/* ---- places ---- */

/* Counts from the start of the first process, because the host may itself be a container. */
static int64_t read_uptime_ms(void)
{
    struct proc_stat init;
    struct timespec now;
    if (!proc_read_stat(1, &init) || clock_gettime(CLOCK_BOOTTIME, &now) != 0) {
        return 0;
    }
    return now.tv_sec * 1000 + now.tv_nsec / NS_PER_MS - (int64_t)init.start_ticks * 1000 / sysconf(_SC_CLK_TCK);
}

/* A volume that cannot be opened counts as missing. Whatever reads it next reports the cause. */
static int read_places(struct rpc_call *call, const Covey__Internal__V1__PlacesRequest *request,
                       Covey__Internal__V1__Places **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__Internal__V1__Places *out = *response = arena_alloc(arena, sizeof *out);
    covey__internal__v1__places__init(out);
    out->uptime_ms = read_uptime_ms();
    out->n_lineages = out->n_exist = request->n_volumes;
    out->lineages = arena_alloc(arena, (out->n_lineages + 1) * sizeof(void *));
    out->exist = arena_alloc(arena, (out->n_exist + 1) * sizeof *out->exist);
    for (size_t i = 0; i < request->n_volumes; i++) {
        AUTO(volume__close) struct opened_volume volume;
        const char *lineage = "";
        out->exist[i] = volume__open_local(ud, request->volumes[i], &volume, ERROR_IGNORED) == STATUS_OK;
        if (out->exist[i] && place_marks__read(volume.path, request->owner, arena, &lineage, err) != STATUS_OK) {
            return (int)err->code;
        }
        out->lineages[i] = (char *)lineage;
    }
    return STATUS_OK;
}

static int write_places(struct rpc_call *call, const Covey__Internal__V1__PlacesRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    for (size_t i = 0; i < request->n_volumes; i++) {
        AUTO(volume__close) struct opened_volume volume;
        if (volume__open_local(ud, request->volumes[i], &volume, err) != STATUS_OK ||
            place_marks__write(volume.path, request->owner, request->lineage, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the other methods ---- */

static bool is_empty_directory(const char *path)
{
    DIR *directory = opendir(path);
    if (directory == NULL) {
        return false;
    }
    const struct dirent *entry = readdir(directory);
    while (entry != NULL && (str_eq(entry->d_name, ".") || str_eq(entry->d_name, ".."))) {
        entry = readdir(directory);
    }
    const bool empty = entry == NULL;
    closedir(directory);
    return empty;
}

/* A container that was created empty has no metadata, whereas one from an image has files. */
static int check_not_emptied(const struct opened_volume *volume, struct error *err)
{
    if (!volume__is_root(volume->spec) || volume->spec->machine) {
        return STATUS_OK;
    }
    char *root = xasprintf("%s/rootfs", volume->path), *metadata = xasprintf("%s/metadata.yaml", volume->path);
    const int status = access(metadata, F_OK) == 0 && is_empty_directory(root)
                           ? error_set(err, STATUS_DATA_LOSS, "The volume has lost its files: %s is empty", root)
                           : STATUS_OK;
    free(root);
    free(metadata);
    return status;
}

/* The leader also calls this to learn whether a volume has its files: if not, it gets NOT_FOUND or DATA_LOSS. */
static int merge_volume(struct rpc_call *call, const VolumeSpec *request, Covey__V1__Empty **response,
                        struct error *err, void *ud)
{
    struct opened_volume volume;
    const bool whole = volume__open_existing(ud, request, VOLUME_FILES, &volume, err) == STATUS_OK &&
                       volume__check_files(&volume, err) == STATUS_OK && check_not_emptied(&volume, err) == STATUS_OK;
    volume__close(&volume);
    return whole ? STATUS_OK : (int)err->code;
}

static int check_unchanged(void *ud, const char *path, struct error *err)
{
    return volume_scan__is_unchanged(path)
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The snapshot may have been changed on its host");
}

static int check_snapshot_unchanged(struct rpc_call *call, const VolumeSpec *request, Covey__V1__Empty **response,
                                    struct error *err, void *ud)
{
    return volumes__read_live(ud, request, check_unchanged, NULL, err);
}

static int examine_contents(struct rpc_call *call, const VolumeSpec *request,
                            Covey__Internal__V1__VolumeContents **response, struct error *err, void *ud)
{
    struct opened_volume volume;
    const bool opened = volume__open_existing(ud, request, VOLUME_FILES, &volume, err) == STATUS_OK &&
                        volume__check_files(&volume, err) == STATUS_OK;
    if (opened) {
        *response = arena_alloc(rpc_arena(call), sizeof **response);
        covey__internal__v1__volume_contents__init(*response);
        (*response)->contents = request->may_be_empty && empty_root__is_missing(volume.path)
                                    ? CONTENTS_EMPTY
                                    : emptiness__examine(volume.path, volume_has_disk(request));
    }
    volume__close(&volume);
    return opened ? STATUS_OK : (int)err->code;
}

void replica_service__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_ReplicaAgent, HoldVolumes, hold_volumes),
        RPC_METHOD(Internal_ReplicaAgent, MeasureVolume, measure_volume),
        RPC_METHOD(Internal_ReplicaAgent, LendReserve, lend_reserve),
        RPC_METHOD(Internal_ReplicaAgent, MergeVolume, merge_volume),
        RPC_METHOD(Internal_ReplicaAgent, CheckSnapshotUnchanged, check_snapshot_unchanged),
        RPC_METHOD(Internal_ReplicaAgent, DetectChanges, replica_changes__detect),
        RPC_METHOD(Internal_ReplicaAgent, ExamineContents, examine_contents),
        RPC_METHOD(Internal_ReplicaAgent, ReadPlaces, read_places),
        RPC_METHOD(Internal_ReplicaAgent, WritePlaces, write_places),
    };
    rpc_bind("covey.internal.v1.ReplicaAgent", bindings, countof(bindings), host);
}
