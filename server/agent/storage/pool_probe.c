/* See pool_probe.h. A write to a hung disk cannot be interrupted, so each probe has its own thread, which takes no lock
 * of the agent and which nobody joins. A pool has at most one such thread; later callers share its result. */
#include "pool_probe.h"

#include "covey/internal/v1/probes.rpc.h"
#include "pool_failure.h"
#include "server/agent/storage/drivers/disks.h"
#include "server/agent/storage/drivers/own_failure.h"
#include "server/agent/system/threads.h"
#include "volumes.h"

#include <dirent.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#define SHORTAGE(name) COVEY__INTERNAL__V1__VOLUME_SHORTAGE__SHORTAGE_##name
typedef Covey__Internal__V1__VolumeShortage Shortage;

enum {
    PROBE_MS = 8000,          /* a pool that takes longer counts as hung */
    ALMOST_FULL_DIVISOR = 20, /* 5% of the volume are available */
    FULL_BYTES = 1 << 20,     /* file systems refuse writes somewhat before their last block */
};

struct probe {
    struct pool pool; /* without a host; its spec has only the name */
    PoolSpec spec;
    int64_t begun_ms;
    struct arena arena; /* this and the result belong to the thread until `done` */
    Covey__Internal__V1__PoolProbe result;
    bool done;
    unsigned references;
    struct probe *next;
};

static struct waitable_lock lock; /* protects `running`, and the last three fields of each probe */
static struct probe *running;

static Shortage classify_space(int64_t used, int64_t available)
{
    if (available > (used + available) / ALMOST_FULL_DIVISOR) {
        return SHORTAGE(NONE);
    }
    return available < FULL_BYTES ? SHORTAGE(FULL) : SHORTAGE(ALMOST_FULL);
}

static Shortage measure_volume(const struct storage_driver *driver, const char *path, struct arena *arena)
{
    if (driver->volume_limit != NULL) {
        const int64_t limit = driver->volume_limit(path), used = limit > 0 ? driver->volume_used(path) : -1;
        return used >= 0 ? classify_space(used, limit - used) : SHORTAGE(NONE);
    }
    const char *root = arena_printf(arena, "%s/rootfs", path);
    struct statvfs fs;
    /* The driver mounts a failed file system again if nothing uses it. */
    if (driver->volume_mount != NULL && own_failure__exists(path) &&
        (driver->volume_mount(path, ERROR_IGNORED) != STATUS_OK || own_failure__exists(path))) {
        return SHORTAGE(READ_ONLY);
    }
    if (!disks__mounted(root) || statvfs(root, &fs) != 0) {
        return SHORTAGE(NONE); /* it is not in use here */
    }
    if ((fs.f_flag & ST_RDONLY) != 0) {
        return SHORTAGE(READ_ONLY);
    }
    if (fs.f_files > 0 && fs.f_favail == 0 && fs.f_bavail > 0) {
        return SHORTAGE(NO_INODES);
    }
    return classify_space((int64_t)((fs.f_blocks - fs.f_bfree) * fs.f_frsize), (int64_t)(fs.f_bavail * fs.f_frsize));
}

static void measure_volumes(struct probe *probe, size_t kind)
{
    struct arena *arena = &probe->arena;
    Covey__Internal__V1__PoolProbe *result = &probe->result;
    const char *path = arena_printf(arena, "%s/%s", probe->pool.folder, volumes__folder(kind));
    DIR *directory = opendir(path);
    if (directory == NULL) {
        return; /* the pool has no such volumes, or the write has failed too */
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        Covey__Internal__V1__VolumeFault fault = COVEY__INTERNAL__V1__VOLUME_FAULT__INIT;
        if (entry->d_name[0] == '.' || entry->d_type == DT_LNK) {
            continue;
        }
        fault.shortage = measure_volume(probe->pool.driver, arena_printf(arena, "%s/%s", path, entry->d_name), arena);
        if (fault.shortage != SHORTAGE(NONE)) {
            fault.id = arena_strdup(arena, entry->d_name);
            result->volumes = arena_grow(arena, result->volumes, result->n_volumes, sizeof(void *));
            result->volumes[result->n_volumes++] = arena_memdup(arena, &fault, sizeof fault);
        }
    }
    closedir(directory);
}

/* The caller holds the lock. */
static void probe_unref(struct probe *probe)
{
    covey_assert(probe->references > 0);
    if (--probe->references == 0) {
        pool__close(&probe->pool);
        arena_clear(&probe->arena);
        free(probe);
    }
}

static void *probe_main(void *ud)
{
    struct probe *probe = ud;
    if (pool__there(&probe->pool, ERROR_IGNORED) == STATUS_OK) {
        /* The directory of a shared pool holds only mount points. */
        const int failure = probe->pool.driver->shared ? 0 : pool_failure__try_write(probe->pool.folder, &probe->arena);
        if (failure != 0) {
            probe->result.failure = (char *)strerrordesc_np(failure);
            probe->result.has_failed = pool_failure__is_fatal(failure);
        }
        probe->result.is_examined = true;
        probe->result.ignores_sizes = pool__ignores_sizes(&probe->pool);
        measure_volumes(probe, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT);
        measure_volumes(probe, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM);
    }
    pthread_mutex_lock(&lock.mutex);
    struct probe **at = &running;
    while (*at != probe) {
        at = &(*at)->next;
    }
    *at = probe->next;
    probe->done = true;
    probe_unref(probe);
    pthread_cond_broadcast(&lock.changed);
    pthread_mutex_unlock(&lock.mutex);
    return NULL;
}

/* Returns the pool's probe with a reference, or NULL if no thread can be started. The caller holds the lock. */
static struct probe *probe_start(const struct storage_driver *driver, const char *name, const char *directory)
{
    for (struct probe *probe = running; probe != NULL; probe = probe->next) {
        if (str_eq(probe->pool.folder, directory)) {
            probe->references++;
            return probe;
        }
    }
    struct probe *probe = xcalloc(1, sizeof *probe);
    pthread_t thread;
    *probe = (struct probe){.pool = {.spec = &probe->spec, .driver = driver, .folder = xstrdup(directory)},
                            .begun_ms = time_mono_ms(),
                            .result = COVEY__INTERNAL__V1__POOL_PROBE__INIT,
                            .references = 1,
                            .next = running};
    arena_init(&probe->arena);
    probe->spec.name = arena_strdup(&probe->arena, name);
    if (pthread_create(&thread, NULL, probe_main, probe) != 0) {
        probe_unref(probe);
        return NULL;
    }
    pthread_detach(thread);
    probe->references++;
    running = probe;
    return probe;
}

static int probe_pool(struct rpc_call *call, const PoolSpec *request, Covey__Internal__V1__PoolProbe **response,
                      struct error *err, void *ud)
{
    Covey__Internal__V1__PoolProbe hung = COVEY__INTERNAL__V1__POOL_PROBE__INIT;
    if (!host__name_ok(request->name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid storage pool name");
    }
    const struct storage_driver *driver = driver__of_pool(request, err);
    if (driver == NULL) {
        return (int)err->code;
    }
    char *directory = driver->folder(ud, request);
    pthread_mutex_lock(&lock.mutex);
    struct probe *probe = probe_start(driver, request->name, directory);
    free(directory);
    if (probe == NULL) {
        pthread_mutex_unlock(&lock.mutex);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    for (int64_t left_ms; !probe->done && (left_ms = probe->begun_ms + PROBE_MS - time_mono_ms()) > 0;) {
        waitable_lock_wait(&lock, left_ms);
    }
    hung.failure = arena_printf(rpc_arena(call), "No answer within %d seconds", PROBE_MS / 1000);
    *response =
        (Covey__Internal__V1__PoolProbe *)codec_copy(probe->done ? &probe->result.base : &hung.base, rpc_arena(call));
    probe_unref(probe);
    pthread_mutex_unlock(&lock.mutex);
    return STATUS_OK;
}

static void init_lock(void)
{
    waitable_lock_init(&lock);
}

void pool_probe__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_PoolProbeAgent, ProbePool, probe_pool)};
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, init_lock);
    rpc_bind("covey.internal.v1.PoolProbeAgent", bindings, countof(bindings), host);
}
