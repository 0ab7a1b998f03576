/* See lost_data.h. The leader kills an instance on this evidence, so a doubt counts as no loss. Runs on the agent's
 * workers; blocks on the disks. */
#include "lost_data.h"

#include "covey/internal/v1/probes.rpc.h"
#include "instance.h"
#include "server/agent/devices/devices.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/pool_failure.h"
#include "server/agent/storage/volumes.h"
#include "server/model/device_rules.h"
#include "server/model/instances/instance_type.h"
#include "server/model/storage/storage_keys.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdcountof.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/xattr.h>

struct examined_pool {
    const char *name;
    struct pool_verdict verdict;
};

struct data_probe {
    struct host *host;
    struct arena *arena;
    struct examined_pool *pools; /* each is examined once for all instances */
    size_t pool_count;
};

struct disk {
    const PoolSpec *pool;
    Covey__Internal__V1__VolumeKind kind;
    const char *id;
    const char *path; /* inside a container; NULL if it has none, or only reads it */
};

static struct pool_verdict verdict_on(struct data_probe *probe, const PoolSpec *pool)
{
    for (size_t i = 0; i < probe->pool_count; i++) {
        if (str_eq(probe->pools[i].name, pool->name)) {
            return probe->pools[i].verdict;
        }
    }
    const struct examined_pool one = {pool->name, pool_failure__examine(probe->host, pool, probe->arena)};
    probe->pools = arena_grow(probe->arena, probe->pools, probe->pool_count, sizeof one);
    probe->pools[probe->pool_count++] = one;
    return one.verdict;
}

/* ---- the files that a running instance still has ---- */

/* `path` is meant to be writable. A file system that has shut down may still answer stat() from its cache. */
static bool has_failed(const char *path)
{
    struct statvfs fs;
    if (getxattr(path, "trusted.covey.absent", NULL, 0) < 0 && errno == EIO) {
        return true;
    }
    return statvfs(path, &fs) == 0 && (fs.f_flag & ST_RDONLY) != 0;
}

/* The mode of a descriptor's link says whether it is open for writing. */
static bool writes_to_failed_file(int64_t pid, struct arena *arena)
{
    const char *descriptors = arena_printf(arena, "/proc/%" PRId64 "/fd", pid);
    DIR *directory = opendir(descriptors);
    bool found = false;
    if (directory == NULL) {
        return false;
    }
    for (const struct dirent *entry = NULL; !found && (entry = readdir(directory)) != NULL;) {
        const char *path = arena_printf(arena, "%s/%s", descriptors, entry->d_name);
        struct stat link, file;
        if (lstat(path, &link) == 0 && S_ISLNK(link.st_mode) && (link.st_mode & S_IWUSR) != 0) {
            found = stat(path, &file) == 0 ? S_ISREG(file.st_mode) && has_failed(path) : errno == EIO;
        }
    }
    closedir(directory);
    return found;
}

/* An instance that was started before its pool was unmounted or renamed works on. */
static bool may_work_without_pool(const struct data_probe *probe, const InstanceSpec *spec, const struct disk *disk)
{
    int64_t pid = 0;
    if (instances__status(probe->host, spec, &pid) == INSTANCE_STOPPED) {
        return false;
    }
    if (pid <= 0) {
        return true;
    }
    if (instance_type_is_machine(spec->type)) {
        return !writes_to_failed_file(pid, probe->arena);
    }
    return disk->path == NULL || !has_failed(arena_printf(probe->arena, "/proc/%" PRId64 "/root/%s", pid, disk->path));
}

/* ---- the verdict ---- */

static bool is_missing(const struct data_probe *probe, const char *pool_directory, const struct disk *disk)
{
    struct stat volume;
    const char *path = arena_printf(probe->arena, "%s/%s/%s", pool_directory, volumes__folder(disk->kind), disk->id);
    return host__name_ok(disk->id) && lstat(path, &volume) != 0 && errno == ENOENT;
}

/* Returns the loss as a clause, or NULL. */
static const char *examine_disk(struct data_probe *probe, const InstanceSpec *spec, const struct disk *disk)
{
    if (disk->pool == NULL || pool_driver_remote(disk->pool->driver)) {
        return NULL;
    }
    const struct pool_verdict verdict = verdict_on(probe, disk->pool);
    const char *fault = NULL;
    if (verdict.state == POOL_STATE_FAILED) {
        fault = "has failed";
    } else if (verdict.state == POOL_STATE_HUNG) {
        fault = "does not answer";
    } else if (verdict.state == POOL_STATE_ABSENT && !may_work_without_pool(probe, spec, disk)) {
        fault = "is unavailable";
    } else if (verdict.state == POOL_STATE_WORKING && is_missing(probe, verdict.directory, disk) &&
               !may_work_without_pool(probe, spec, disk)) {
        fault = "no longer has its data";
    }
    return fault != NULL ? arena_printf(probe->arena, "storage pool \"%s\" %s", disk->pool->name, fault) : NULL;
}

static const char *writable_path(const struct device *device)
{
    return device != NULL && !devices__flag(device, "readonly", false) ? device_get(device, "path") : NULL;
}

static const struct device *find_device(const struct device *devices, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(devices[i].name, name)) {
            return &devices[i];
        }
    }
    return NULL;
}

static const char *examine_instance(struct data_probe *probe, const InstanceSpec *spec)
{
    size_t count = 0;
    const struct device *devices = config__devices(spec, probe->arena, &count);
    const struct disk root = {spec->pool, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT, spec->volume,
                              writable_path(devices_root(devices, count))};
    const char *loss = examine_disk(probe, spec, &root);
    for (size_t i = 0; i < spec->n_volumes && loss == NULL; i++) {
        const VolumeSpec *volume = spec->volumes[i]->volume;
        if (volume != NULL) {
            const struct disk custom = {volume->pool, volume->kind, volume->id,
                                        writable_path(find_device(devices, count, spec->volumes[i]->device))};
            loss = examine_disk(probe, spec, &custom);
        }
    }
    return loss;
}

bool lost_data__has_hung_pool(const InstanceSpec *spec)
{
    bool hangs = spec->pool != NULL && pool_failure__hangs(spec->pool);
    for (size_t i = 0; i < spec->n_volumes && !hangs; i++) {
        const VolumeSpec *volume = spec->volumes[i]->volume;
        hangs = volume != NULL && volume->pool != NULL && pool_failure__hangs(volume->pool);
    }
    return hangs;
}

static int find_lost_data(struct rpc_call *call, const Covey__Internal__V1__FindLostDataRequest *request,
                          Covey__Internal__V1__FindLostDataResponse **response, struct error *err, void *ud)
{
    struct data_probe probe = {.host = ud, .arena = rpc_arena(call)};
    Covey__Internal__V1__FindLostDataResponse *answer = arena_alloc(probe.arena, sizeof *answer);
    covey__internal__v1__find_lost_data_response__init(answer);
    answer->losses = (char **)arena_alloc(probe.arena, (request->n_instances + 1) * sizeof(void *));
    for (size_t i = 0; i < request->n_instances; i++) {
        if (instances__check_spec(request->instances[i], err) != STATUS_OK) {
            return (int)err->code;
        }
        const char *loss = examine_instance(&probe, request->instances[i]);
        answer->losses[answer->n_losses++] = (char *)(loss != NULL ? loss : "");
    }
    *response = answer;
    return STATUS_OK;
}

void lost_data__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_DataProbeAgent, FindLostData, find_lost_data)};
    rpc_bind("covey.internal.v1.DataProbeAgent", bindings, countof(bindings), host);
}
