/* The table of storage drivers. `dir` comes after the drivers that recognize their own volumes, because it removes any
 * directory. `cephfs` and `nfs` come first, because the others look into a volume. Any thread. */
#include "available.h"
#include "disks.h"
#include "drivers.h"
#include "server/helpers/common/file_locks.h"
#include "server/model/storage/storage_keys.h"
#include "server/model/storage/xfs_pools.h"
#include "share.h"
#include <errno.h>
#include <pthread.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PROBE_INTERVAL_MS = 30 * 1000 }; /* tools may be installed while the daemon runs */

extern const struct storage_driver driver_dir, driver_btrfs, driver_lvm, driver_zfs, driver_ceph, driver_cephfs,
    driver_nfs, driver_dir_xfs;

static const struct storage_driver *const drivers[] = {&driver_cephfs, &driver_nfs,  &driver_btrfs, &driver_lvm,
                                                       &driver_zfs,    &driver_ceph, &driver_dir};
enum { DRIVERS = countof(drivers) };

const struct storage_driver *driver__find(const char *name, struct error *err)
{
    for (size_t i = 0; i < DRIVERS; i++) {
        if (str_eq(drivers[i]->name, name))
            return drivers[i];
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Unknown driver");
    return NULL;
}

const struct storage_driver *driver__of_pool(const PoolSpec *spec, struct error *err)
{
    return pool_is_xfs(spec) ? &driver_dir_xfs : driver__find(spec->driver, err);
}

const char *pools__value(const PoolSpec *spec, const char *key)
{
    return key_value(&pool_keys, key, pools__key(spec, key));
}

bool pools__flag(const PoolSpec *spec, const char *key)
{
    return key_bool(&pool_keys, key, pools__key(spec, key));
}

void inner_volumes_free(struct inner_volumes *inner)
{
    for (size_t i = 0; i < inner->count; i++)
        free(inner->items[i].path);
    free(inner->items);
    *inner = (struct inner_volumes){0};
}

static int remove_with_driver(struct host *host, const char *path, struct error *err)
{
    int status = STATUS_UNIMPLEMENTED;
    for (size_t i = 0; i < DRIVERS && status == STATUS_UNIMPLEMENTED; i++)
        status = drivers[i]->volume_remove(host, path, err);
    return status;
}

int driver__remove_volume(struct host *host, const char *path, struct error *err)
{
    struct stat file;
    if (lstat(path, &file) == 0 && S_ISLNK(file.st_mode)) { /* 0.2 could drop a link to a volume that is in use */
        return unlink(path) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to remove %s", path);
    }
    int status = remove_with_driver(host, path, err);
    while (status != STATUS_OK && status != STATUS_DEADLINE_EXCEEDED && file_locks_clear(path)) {
        *err = (struct error)ERROR_INIT;
        status = remove_with_driver(host, path, err);
    }
    return status;
}

int driver__forget_volume(const char *path, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < DRIVERS && !status; i++)
        status = drivers[i]->volume_forget ? drivers[i]->volume_forget(path, err) : STATUS_OK;
    return status;
}

int driver__keep_volume(const char *path, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < DRIVERS && !status; i++)
        status = drivers[i]->volume_keep ? drivers[i]->volume_keep(path, err) : STATUS_OK;
    return status;
}

int driver__unlock_volume(const struct host *host, const char *path, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < DRIVERS && !status; i++)
        status = drivers[i]->volume_unlock ? drivers[i]->volume_unlock(host, path, err) : STATUS_OK;
    return status;
}

static bool has_marker(const char *volume, const char *name)
{
    char *path = xasprintf("%s/%s", volume, name);
    const bool exists = access(path, F_OK) == 0;
    free(path);
    return exists;
}

bool driver__holds_lock(const char *path)
{
    return !share__has_volume(path) && has_marker(path, CEPH_MARK) && !driver__is_unlocked(path);
}

bool driver__is_unlocked(const char *path)
{
    return has_marker(path, VOLUME_UNLOCKED);
}

bool driver__is_concurrent_pool(const char *directory)
{
    return share__kind_of_pool(directory) != NULL;
}

void drivers__tick(struct host *host)
{
    for (size_t i = 0; i < DRIVERS; i++) {
        if (drivers[i]->tick != NULL) {
            drivers[i]->tick(host);
        }
    }
}

size_t host_storage_drivers(struct host_storage_driver out[HOST_STORAGE_DRIVERS_MAX])
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the next two variables */
    static struct host_storage_driver known[DRIVERS];        /* a usable driver is not probed again */
    static int64_t next_probe_ms;
    static_assert((int)DRIVERS <= (int)HOST_STORAGE_DRIVERS_MAX, "the result must hold all drivers");
    size_t count = 0;
    pthread_mutex_lock(&lock);
    bool probe = time_mono_ms() >= next_probe_ms;
    for (size_t i = 0; i < DRIVERS; i++) {
        char *version = NULL;
        if (probe && !known[i].name && drivers[i]->usable(&version, ERROR_IGNORED) == STATUS_OK) {
            known[i] = (struct host_storage_driver){.name = drivers[i]->name, .remote = drivers[i]->shared};
            snprintf(known[i].version, sizeof(known[i].version), "%s", version);
        }
        free(version);
        if (known[i].name)
            out[count++] = known[i];
    }
    next_probe_ms = probe ? time_mono_ms() + PROBE_INTERVAL_MS : next_probe_ms;
    pthread_mutex_unlock(&lock);
    return count;
}
