/* The driver `lvm`: each volume is a logical volume with a file system of its own; in a thin pool snapshots and clones share their bytes and take constant
 * time, in pools without one they are copied file by file. A volume always has a size: that of its file system. Any thread. */
#include "lvm.h"
#include "server/agent/system/kernel_modules.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define FILESYSTEM "ext4"
#define MOUNT_OPTIONS "discard" /* what is deleted is free for others */

static int usable(char **version, struct error *err)
{
    static const char *const programs[][3] = {{"lvcreate", "--version", "lvm2"},
                                              {"thin_check", "-V", "thin-provisioning-tools"},
                                              {"mkfs.ext4", "-V", "e2fsprogs"}};
    struct buf text = {0};
    struct error why = ERROR_INIT;
    if (kernel_modules_need("dm_thin_pool", false, ERROR_IGNORED))
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"lvm\" is not supported here: the kernel has no dm_thin_pool");
    for (size_t i = 0; i < sizeof(programs) / sizeof(programs[0]); i++) {
        why = (struct error)ERROR_INIT;
        if (tool__run_for((const char *const[]){programs[i][0], programs[i][1], NULL}, NULL, &text, HELPER_QUICK_MS_MAX,
                          &why)) {
            buf_free(&text);
            return error_set(
                err, STATUS_FAILED_PRECONDITION,
                "Storage driver \"lvm\" is not supported here: the program \"%s\" (package %s) does not run",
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

static char *folder(const struct host *host, const PoolSpec *spec)
{
    return folder__own(host, spec->name);
}

static bool clones(const struct pool *pool)
{
    return lvm__thin_pool(pool->spec) != NULL;
}

/* ---- making ---- */

/* A name that no other volume has. */
static void name_volume(const struct pool *pool, struct own_mount *mount, char name[32])
{
    char hex[17];
    random_hex(hex, 8);
    snprintf(name, 32, "covey-%s", hex);
    free(mount->device);
    mount->device = xasprintf("/dev/%s/%s", lvm__group(pool->host, pool->spec), name);
}

/* A new ext4 has a folder that is no part of what the volume holds; a check makes it anew. */
static int begin(const char *path, const struct own_mount *mount, struct error *err)
{
    char *found = xasprintf("%s/rootfs/lost+found", path);
    int status = own_mount__begin(path, mount, err);
    if (!status && rmdir(found) < 0 && errno != ENOENT && errno != ENOTEMPTY && errno != ENOTDIR)
        status = error_errno(err, errno, "Failed to remove %s", found);
    free(found);
    return status;
}

static int make(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    const char *type = pools__key(pool->spec, "volume.block.filesystem"),
               *options = pools__key(pool->spec, "volume.block.mount_options");
    struct own_mount mount = {NULL, xstrdup(type ? type : FILESYSTEM), xstrdup(options ? options : MOUNT_OPTIONS)};
    char name[32];
    name_volume(pool, &mount, name);
    int status = lvm__has_room(pool, err);
    if (!status && mkdir(path, 0700) < 0)
        status = error_errno(err, errno, "Failed to make the volume");
    status = status ? status : own_mount__write(path, &mount, err);
    status = status ? status : lvm__make_volume(pool, name, own_mount__size(pool, bytes), mount.type, err);
    status = status ? status : begin(path, &mount, err);
    own_mount__free(&mount);
    return status;
}

static int clone_volume(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    struct own_mount mount;
    char name[32], *origin = NULL;
    int status = own_mount__read(from, &mount, err);
    status = status ? status : lvm__has_room(pool, err);
    if (!status && mkdir(to, 0700) < 0)
        status = error_errno(err, errno, "Failed to make the volume");
    if (!status) {
        origin = xstrdup(mount.device);
        name_volume(pool, &mount, name);
        status = own_mount__write(to, &mount, err);
    }
    /* The kernel stops the file system for the moment in which it is copied. */
    status =
        status ? status
               : RUN(NULL, err, "lvcreate", "--yes", "--snapshot", "--setactivationskip", "n", "--name", name, origin);
    status = status ? status : own_mount__tell_apart(&mount, err);
    status = status ? status : own_mount__copy_rest(from, to, err);
    status = status ? status : own_mount__begin(to, &mount, err);
    own_mount__free(&mount);
    free(origin);
    return status;
}

static int remove_one(const char *path, struct error *err)
{
    struct own_mount mount;
    int status = own_mount__read(path, &mount, ERROR_IGNORED);
    if (status || !str_prefix(mount.device, "/dev/")) {
        own_mount__free(&mount);
        return error_set(err, STATUS_UNIMPLEMENTED, "%s is no logical volume", path);
    }
    status = own_mount__end(path, err);
    if (!status) {
        char *there = lvm__ask("lvs", "lv_name", mount.device);
        if (*there)
            status = RUN(NULL, err, "lvremove", "--yes", mount.device);
        free(there);
    }
    status = status ? status : own_mount__forget(path, err);
    own_mount__free(&mount);
    return status ? status : dir_remove_all(path, err); /* a few small files are left */
}

/* The last moments of a pool meet the removal that runs in the background. */
static int remove_volume(struct host *host, const char *path, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    int status = remove_one(path, err);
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

static int resize(const char *path, int64_t bytes, struct error *err)
{
    static const struct own_device device = {resize_device, begin};
    struct own_mount mount;
    if (!bytes) /* it keeps the size that it has */
        return STATUS_OK;
    int status = own_mount__read(path, &mount, err);
    if (!status)
        bytes = lvm__round_size_for(mount.device, bytes);
    status = status ? status : own_mount__fit(path, &mount, bytes, &device, err);
    own_mount__free(&mount);
    return status;
}

const struct storage_driver driver_lvm = {
    .name = "lvm",
    .cheap_snapshots = true,
    .sized = true,
    .usable = usable,
    .folder = folder,
    .create = lvm__create,
    .mount = lvm__mount,
    .remove = lvm__remove,
    .update = lvm__update,
    .space = lvm__space,
    .clones = clones,
    .volume_make = make,
    .volume_clone = clone_volume,
    .volume_remove = remove_volume,
    .volume_resize = resize,
    .volume_used = own_mount__used,
};
