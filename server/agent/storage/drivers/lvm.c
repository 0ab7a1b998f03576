/* The `lvm` driver: each volume is a logical volume with its own file system, so it always has a size. In a thin pool,
 * snapshots and clones share their data and take constant time. Without one, they are copied file by file. Any thread.
 */
#include "lvm.h"

#include "own_failure.h"
#include "path_lock.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include "sizes.h"
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

enum { THIN_FULL_PERCENT = 99 }; /* as for lvm__check_space() */

static int check_usable(char **version, struct error *err)
{
    static const char *const programs[][3] = {{"lvcreate", "--version", "lvm2"},
                                              {"thin_check", "-V", "thin-provisioning-tools"},
                                              {"mkfs.ext4", "-V", "e2fsprogs"}};
    struct buf text = {0};
    struct error why = ERROR_INIT;
    if (kernel_modules_need("dm_thin_pool", false, ERROR_IGNORED))
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"lvm\" is not available on this host: the kernel lacks dm_thin_pool");
    for (size_t i = 0; i < countof(programs); i++) {
        why = (struct error)ERROR_INIT;
        if (tool__run_for((const char *const[]){programs[i][0], programs[i][1], NULL}, NULL, &text, HELPER_QUICK_MS_MAX,
                          &why)) {
            buf_free(&text);
            return error_set(
                err, STATUS_FAILED_PRECONDITION,
                "Storage driver \"lvm\" is not available on this host: the program \"%s\" (package %s) does not run",
                programs[i][0], programs[i][2]);
        }
    }
    const char *number = text.data ? strstr(text.data, "LVM version:") : NULL;
    number = number ? number + strlen("LVM version:") : "";
    number += strspn(number, " ");
    if (version)
        *version = xasprintf("%.*s", (int)strcspn(number, " \n"), number);
    buf_free(&text);
    return STATUS_OK;
}

static bool has_thin_pool(const struct pool *pool)
{
    return lvm__thin_pool(pool->spec) != NULL;
}

/* ---- creation ---- */

/* Chooses a unique name. */
static void name_volume(const struct pool *pool, struct own_mount *mount, char name[32])
{
    char hex[17];
    random_hex(hex, 8);
    snprintf(name, 32, "covey-%s", hex);
    free(mount->device);
    mount->device = xasprintf("/dev/%s/%s", lvm__group(pool->host, pool->spec), name);
}

/* Mounts the volume and removes ext4's lost+found, which is not part of the content. e2fsck creates it again. */
static int mount_volume(const char *path, const struct own_mount *mount, struct error *err)
{
    char *found = xasprintf("%s/rootfs/lost+found", path);
    int status = own_mount__begin(path, mount, err);
    if (!status && rmdir(found) < 0 && errno != ENOENT && errno != ENOTEMPTY && errno != ENOTDIR)
        status = error_errno(err, errno, "Failed to remove %s", found);
    free(found);
    return status;
}

static int create_volume(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    const char *type = pools__value(pool->spec, "volume.block.filesystem"),
               *options = pools__value(pool->spec, "volume.block.mount_options");
    if (lvm__check_space(pool, err) || pool_dir__create_volume(path, err))
        return (int)err->code;
    struct own_mount mount = {NULL, xstrdup(type), xstrdup(options)};
    char name[32];
    name_volume(pool, &mount, name);
    const bool failed = own_mount__write(path, &mount, err) ||
                        lvm__make_volume(pool, name, own_mount__size(pool, bytes), mount.type, err) ||
                        mount_volume(path, &mount, err);
    own_mount__free(&mount);
    return failed ? (int)err->code : STATUS_OK;
}

/* `mount` is that of the origin at first, and that of the clone afterwards. */
static int snapshot_device(const struct pool *pool, const char *to, struct own_mount *mount, struct error *err)
{
    char name[32], *origin = xstrdup(mount->device);
    name_volume(pool, mount, name);
    int status = own_mount__write(to, mount, err);
    if (!status) /* the kernel freezes the file system while it takes the snapshot */
        status = RUN(NULL, err, "lvcreate", "--yes", "--snapshot", "--setactivationskip", "n", "--name", name, origin);
    if (status)
        lvm__complete_transaction(pool);
    free(origin);
    return status;
}

static int clone_volume(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    struct own_mount mount;
    if (own_mount__read(from, &mount, err))
        return (int)err->code;
    const bool failed = lvm__check_space(pool, err) || pool_dir__create_volume(to, err) ||
                        snapshot_device(pool, to, &mount, err) || own_mount__renew_uuid(&mount, err) ||
                        own_mount__copy_metadata(from, to, err) || own_mount__begin(to, &mount, err);
    own_mount__free(&mount);
    return failed ? (int)err->code : STATUS_OK;
}

static int activate_and_mount(const char *path, const struct own_mount *mount, struct error *err)
{
    if (access(mount->device, F_OK) < 0 && RUN(NULL, err, "lvchange", "--activate", "y", mount->device))
        return (int)err->code;
    return own_mount__begin(path, mount, err);
}

/* A new mount replays the journal. That can fail in a full thin pool, and the files would then not even be readable. */
static bool can_replay_journal(const char *path)
{
    AUTO(own_mount__free) struct own_mount mount = {0};
    if (own_mount__read(path, &mount, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    AUTO(free_memory) char *thin = lvm__report("lvs", "pool_lv", mount.device);
    AUTO(free_memory) char *group = lvm__report("lvs", "vg_name", mount.device);
    if (str_empty(thin)) {
        return !str_empty(group);
    }
    AUTO(free_memory) char *name = xasprintf("%s/%s", group, thin);
    AUTO(free_memory) char *percent = lvm__report("lvs", "data_percent", name);
    return !str_empty(percent) && strtod(percent, NULL) < THIN_FULL_PERCENT;
}

/* A volume with open files stays as it is, so the unmount is tried only once. */
static void unmount_if_failed(const char *path)
{
    if (!own_failure__can_end(path) || !can_replay_journal(path)) {
        return;
    }
    AUTO(free_memory) char *root = xasprintf("%s/rootfs", path);
    struct path_lock lock;
    path_lock__take(&lock, path);
    if (own_failure__exists(path) && umount2(root, UMOUNT_NOFOLLOW) == 0) {
        log_warn("volume.remount", "path=%s text=\"its file system has failed\"", path);
        (void)rmdir(root); /* detaches copies of the mount, and a late user gets no empty directory */
    }
    path_lock__release(&lock);
}

static int ensure_mounted(const char *path, struct error *err)
{
    unmount_if_failed(path);
    return own_mount__ensure(path, activate_and_mount, err);
}

static int remove_device(const char *device, struct error *err)
{
    char *name = lvm__report("lvs", "lv_name", device);
    const bool exists = *name != 0;
    free(name);
    return exists ? RUN(NULL, err, "lvremove", "--yes", device) : STATUS_OK;
}

static int remove_volume_locked(const char *path, struct error *err)
{
    struct own_mount mount;
    if (own_mount__read(path, &mount, ERROR_IGNORED) || !str_prefix(mount.device, "/dev/")) {
        own_mount__free(&mount);
        return error_set(err, STATUS_UNIMPLEMENTED, "%s is not a logical volume", path);
    }
    const bool failed = own_mount__end(path, err) || remove_device(mount.device, err) || own_mount__forget(path, err);
    own_mount__free(&mount);
    if (failed)
        return (int)err->code;
    return dir_remove_all(path, err); /* only a few small files are left */
}

/* Removals are serialized, because deleting a pool can race with the background removal of its volumes. */
static int remove_volume(struct host *host, const char *path, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    int status = remove_volume_locked(path, err);
    pthread_mutex_unlock(&lock);
    return status;
}

/* ---- sizes ---- */

static int resize_device(const char *path, const struct own_mount *mount, int64_t bytes, bool smaller,
                         struct error *err)
{
    char *size = xasprintf("%lldb", (long long)bytes);
    int status = smaller ? RUN(NULL, err, "lvreduce", "--yes", "--force", "--size", size, mount->device)
                         : RUN(NULL, err, "lvextend", "--size", size, mount->device);
    free(size);
    return status;
}

static int resize_volume(const char *path, int64_t bytes, struct error *err)
{
    static const struct own_device device = {resize_device, mount_volume};
    struct own_mount mount;
    if (!bytes) /* a logical volume cannot be unlimited, so it keeps its size */
        return STATUS_OK;
    if (own_mount__read(path, &mount, err))
        return (int)err->code;
    struct path_lock lock;
    path_lock__take(&lock, path);
    const int status = own_mount__fit(path, &mount, lvm__round_size_for(mount.device, bytes), &device, err);
    path_lock__release(&lock);
    own_mount__free(&mount);
    return status;
}

/* A thin volume takes space only when it is written to. */
static int check_resize(const struct pool *pool, const char *path, int64_t bytes, bool in_use, int64_t *taken,
                        struct error *err)
{
    AUTO(own_mount__free) struct own_mount mount = {0};
    if (own_mount__read(path, &mount, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t wanted = lvm__round_size_for(mount.device, bytes), now = own_mount__device_bytes(mount.device);
    *taken = !has_thin_pool(pool) && now > 0 && wanted > now ? wanted - now : 0;
    return own_mount__check_fit(&mount, wanted, in_use, err);
}

const struct storage_driver driver_lvm = {
    .name = "lvm",
    .cheap_snapshots = true,
    .sized = true,
    .usable = check_usable,
    .folder = pool_dir__default_for,
    .create = lvm__create,
    .mount = lvm__mount,
    .remove = lvm__remove,
    .update = lvm__update,
    .space = lvm__space,
    .clones = has_thin_pool,
    .volume_make = create_volume,
    .volume_clone = clone_volume,
    .volume_mount = ensure_mounted,
    .volume_remove = remove_volume,
    .volume_resize = resize_volume,
    .volume_check_resize = check_resize,
    .volume_used = own_mount__used,
    .volume_sizes = lvm__volume_sizes,
    .volume_open_disk = disk_file__open,
};
