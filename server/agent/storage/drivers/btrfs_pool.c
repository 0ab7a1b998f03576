/* Where a btrfs pool is: on a loop file in the state directory (without `source`), on a block device, or in a folder or subvolume of a btrfs that the
 * administrator has mounted. The first two are mounted in the state directory when they are needed, also after a start of the host. Any thread. */
#include "btrfs.h"
#include "disks.h"
#include <btrfsutil.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    UNMOUNT_TRIES = 40,
    UNMOUNT_AGAIN_MS = 50,
    UUID_LENGTH = 36,
    TOOL_MS_MAX = 5 * 60 * 1000 /* mkfs discards a whole disk */
};
#define LOOP_BYTES_MIN (INT64_C(5) << 30) /* of a file without `size`: a fifth of what is free, between these */
#define LOOP_BYTES_MAX (INT64_C(30) << 30)
#define MOUNT_OPTIONS "user_subvol_rm_allowed" /* what containers make they can remove */

enum place { LOOP_FILE, DEVICE, FOLDER };

static enum place place_of(const struct host *host, const PoolSpec *spec)
{
    const char *source = pools__key(spec, "source");
    if (loop__is_source(host, spec))
        return LOOP_FILE;
    if (source[0] != '/') /* the UUID of a file system, which its device keeps whatever it is called */
        return strlen(source) == UUID_LENGTH ? DEVICE : FOLDER;
    return disks__is_device(source) ? DEVICE : FOLDER;
}

char *btrfs__folder(const struct host *host, const PoolSpec *spec)
{
    return place_of(host, spec) == FOLDER ? folder__given(host, spec) : folder__own(host, spec->name);
}

/* What has a file system already is refused. */
static int format(const char *pool, const char *path, struct error *err)
{
    return RUN(NULL, err, "mkfs.btrfs", "-q", "-L", pool, path);
}

/* ---- a block device ---- */

/* One that has a btrfs with this pool's name is from an earlier try, or of a removed pool: its content decides (pools.c). */
static int create_on_device(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const char *source = pools__key(pool->spec, "source");
    struct stat st;
    if (source[0] != '/') { /* repeated after the answer was kept */
        answer[0] = (struct pool_answer){"source", xstrdup(source)};
        return STATUS_OK;
    }
    if (stat(source, &st) < 0 || !S_ISBLK(st.st_mode))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Source \"%.200s\" isn't a block device", source);
    char *type = disks__property(source, "TYPE"), *label = disks__property(source, "LABEL");
    bool ours = str_eq(type, "btrfs") && str_eq(label, pool->spec->name);
    int status = ours ? STATUS_OK : format(pool->spec->name, source, err);
    char *uuid = status ? NULL : disks__property(source, "UUID");
    if (!status && strlen(uuid) != UUID_LENGTH)
        status = error_set(err, STATUS_INTERNAL, "Failed to find the file system that was made on \"%.200s\"", source);
    if (!status)
        answer[0] = (struct pool_answer){"source", xstrdup(uuid)};
    free(type);
    free(label);
    free(uuid);
    return status;
}

/* ---- a folder on a btrfs of the administrator's ---- */

static int create_in_folder(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    char *parent = xstrdup(pool->folder), *slash = strrchr(parent, '/');
    struct statfs fs;
    struct stat st;
    bool there = stat(pool->folder, &st) == 0;
    if (slash && !there)
        slash[slash == parent] = 0;
    int status = folder__check_given(pool->host, parent, err);
    if (!status && (statfs(parent, &fs) < 0 || fs.f_type != BTRFS_SUPER_MAGIC))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Source path \"%.200s\" isn't on a btrfs file system",
                           pool->folder);
    if (!status && !there && btrfs_util_create_subvolume(pool->folder, 0, NULL, NULL))
        status = error_errno(err, errno, "Failed to make the subvolume %s", pool->folder);
    if (!status)
        answer[0] = (struct pool_answer){"source", xstrdup(pool->folder)};
    free(parent);
    return status;
}

/* ---- all of them ---- */

int btrfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    enum place place = place_of(pool->host, pool->spec);
    if (place == FOLDER)
        return create_in_folder(pool, answer, err);
    int status = place == LOOP_FILE ? loop__make(pool, format, answer, err) : create_on_device(pool, answer, err);
    return status ? status : btrfs__mount(pool, err);
}

static bool device_is_missing(const char *source)
{
    return source[0] == '/' ? access(source, F_OK) < 0 : RUN(NULL, ERROR_IGNORED, "blkid", "-U", source) != STATUS_OK;
}

int btrfs__mount(const struct pool *pool, struct error *err)
{
    enum place place = place_of(pool->host, pool->spec);
    const char *source = pools__key(pool->spec, "source"), *wanted = pools__key(pool->spec, "btrfs.mount_options");
    if (place == FOLDER)
        return error_set(err, STATUS_NOT_FOUND, "Storage pool \"%s\" is not there on this member: %s has none",
                         pool->spec->name, pool->folder);
    if (disks__mounted(pool->folder))
        return STATUS_OK;
    if (dir_make(pool->folder, 0711, err))
        return err->code;
    char *loop = loop__path(pool->host, pool->spec->name);
    char *what = place == LOOP_FILE ? xstrdup(loop) : source[0] == '/' ? xstrdup(source) : xasprintf("UUID=%s", source);
    char *options = xasprintf("%s%s", place == LOOP_FILE ? "loop," : "", wanted ? wanted : MOUNT_OPTIONS);
    int status = STATUS_OK;
    if (place == LOOP_FILE && access(loop, F_OK) < 0)
        status =
            error_set(err, STATUS_NOT_FOUND, "Storage pool \"%s\" is not there on this member: its file %s is missing",
                      pool->spec->name, loop);
    else if (place == DEVICE && device_is_missing(source))
        status = error_set(err, STATUS_NOT_FOUND,
                           "Storage pool \"%s\" is not there on this member: its device %s is missing",
                           pool->spec->name, source);
    else if (RUN(NULL, err, "mount", "-t", "btrfs", "-o", options, what, pool->folder))
        status = error_prefix(err, "Failed to mount storage pool \"%s\"", pool->spec->name);
    else if (RUN(NULL, ERROR_IGNORED, "btrfs", "qgroup", "clear-stale",
                 pool->folder)) /* of volumes that were removed */
        log_debug("pool.quotas", "pool=%s text=\"it has none\"", pool->spec->name);
    free(loop);
    free(what);
    free(options);
    return status;
}

int btrfs__remove(const struct pool *pool, struct error *err)
{
    enum place place = place_of(pool->host, pool->spec);
    if (place == FOLDER)
        return STATUS_OK; /* empty again, as it was given */
    int status = disks__unmount(pool->folder, err);
    char *loop = loop__path(pool->host, pool->spec->name);
    if (!status && place == LOOP_FILE && unlink(loop) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", loop);
    if (!status && rmdir(pool->folder) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", pool->folder);
    free(loop);
    return status;
}

/* ---- changes ---- */

int btrfs__update(const struct pool *pool, struct error *err)
{
    enum place place = place_of(pool->host, pool->spec);
    const char *options = pools__key(pool->spec, "btrfs.mount_options");
    char *device = NULL, *remount = xasprintf("remount,%s", options ? options : MOUNT_OPTIONS);
    int status = place == LOOP_FILE ? loop__grow(pool, &device, err) : STATUS_OK;
    if (!status && device) /* also when it has this size already: what was broken off before its end is done now */
        status = RUN(NULL, err, "btrfs", "filesystem", "resize", "max", pool->folder);
    if (!status && place != FOLDER)
        status = RUN(NULL, err, "mount", "-o", remount, pool->folder);
    free(device);
    free(remount);
    return status;
}
