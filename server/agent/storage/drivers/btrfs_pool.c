/* A btrfs pool is on a loop file in the state directory (without `source`), on a block device or a mirror of two,
 * or in a directory or subvolume of a btrfs that the administrator has mounted. All but the last are mounted in the
 * state directory when they are needed, also after a reboot. Any thread. */
#include "btrfs.h"
#include "disks.h"
#include "mirrors.h"
#include "proto/core/cleanup.h"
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

enum { UUID_LENGTH = 36 };

enum source_kind { LOOP_FILE, DEVICE, DIRECTORY };

static enum source_kind source_kind_of(const struct host *host, const PoolSpec *spec)
{
    const char *source = pools__key(spec, "source");
    if (loop__is_source(host, spec))
        return LOOP_FILE;
    if (source_is_mirror(source))
        return DEVICE;
    if (source[0] != '/') /* a file system's UUID, which stays valid if the device is renamed */
        return strlen(source) == UUID_LENGTH ? DEVICE : DIRECTORY;
    return disks__is_device(source) ? DEVICE : DIRECTORY;
}

char *btrfs__folder(const struct host *host, const PoolSpec *spec)
{
    return source_kind_of(host, spec) == DIRECTORY ? pool_dir__source(host, spec) : pool_dir__default(host, spec->name);
}

/* mkfs.btrfs refuses a device that already has a file system. */
static int format_btrfs(const char *pool, const char *path, struct error *err)
{
    return RUN(NULL, err, "mkfs.btrfs", "-q", "-L", pool, path);
}

/* ---- a block device ---- */

/* A btrfs whose label is this pool's name is left from an earlier attempt or from a removed pool. It is not formatted,
 * and pools.c decides by its content. */
static int format_device(const char *pool, const char *device, struct error *err)
{
    struct stat st;
    if (stat(device, &st) < 0 || !S_ISBLK(st.st_mode))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Source \"%.200s\" isn't a block device", device);
    AUTO(free_memory) char *type = disks__property(device, "TYPE");
    AUTO(free_memory) char *label = disks__property(device, "LABEL");
    if (!str_eq(type, "btrfs"))
        return format_btrfs(pool, device, err);
    if (str_eq(label, pool))
        return STATUS_OK;
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "Source \"%.200s\" has an existing filesystem. To use that btrfs, mount it and name an empty "
                     "directory in it as the source",
                     device);
}

static int create_on_device(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const char *source = pools__key(pool->spec, "source");
    struct mirror_source mirror;
    if (source_is_mirror(source)) {
        if (mirror_find_disks(source, &mirror, err) || btrfs_mirror_format(pool->spec->name, &mirror, err))
            return (int)err->code;
        return disks__answer_uuid(mirror.disks[0], answer, err);
    }
    if (source[0] != '/') { /* a repeated call, after the UUID was stored */
        answer[0] = (struct pool_answer){"source", xstrdup(source)};
        return STATUS_OK;
    }
    return format_device(pool->spec->name, source, err) ? (int)err->code : disks__answer_uuid(source, answer, err);
}

/* ---- a directory on the administrator's btrfs ---- */

static int create_in_directory(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    char *parent = xstrdup(pool->folder), *slash = strrchr(parent, '/');
    struct statfs fs;
    struct stat st;
    bool there = stat(pool->folder, &st) == 0;
    if (slash && !there)
        slash[slash == parent] = 0;
    int status = pool_dir__check_source(pool->host, parent, err);
    if (!status && (statfs(parent, &fs) < 0 || fs.f_type != BTRFS_SUPER_MAGIC))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Source path \"%.200s\" isn't on a btrfs file system",
                           pool->folder);
    if (!status && !there && btrfs_util_create_subvolume(pool->folder, 0, NULL, NULL))
        status = error_errno(err, errno, "Failed to create the subvolume %s", pool->folder);
    if (!status)
        answer[0] = (struct pool_answer){"source", xstrdup(pool->folder)};
    free(parent);
    return status;
}

/* ---- all kinds of source ---- */

int btrfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    enum source_kind kind = source_kind_of(pool->host, pool->spec);
    if (kind == DIRECTORY)
        return create_in_directory(pool, answer, err);
    if (kind == LOOP_FILE ? loop__make(pool, format_btrfs, answer, err) : create_on_device(pool, answer, err))
        return (int)err->code;
    return btrfs__mount(pool, err);
}

/* The source names devices only until the creation has ended. */
static int mount_device(const struct pool *pool, const char *options, struct error *err)
{
    const char *source = pools__key(pool->spec, "source");
    struct mirror_source mirror = {0};
    if (source_is_mirror(source) && mirror_source_parse(source, &mirror, err))
        return (int)err->code;
    const char *device = source_is_mirror(source) ? mirror.disks[0] : source;
    if (device[0] != '/')
        return btrfs_mount_disks(pool, source, options, err);
    AUTO(free_memory) char *type = disks__property(device, "TYPE");
    AUTO(free_memory) char *uuid = disks__property(device, "UUID");
    return str_eq(type, "btrfs") ? btrfs_mount_disks(pool, uuid, options, err)
                                 : disks__missing(pool, "device", device, err);
}

int btrfs__mount(const struct pool *pool, struct error *err)
{
    enum source_kind kind = source_kind_of(pool->host, pool->spec);
    const char *options = pools__value(pool->spec, "btrfs.mount_options");
    if (kind == DIRECTORY)
        return error_set(err, STATUS_NOT_FOUND,
                         "Storage pool \"%s\" is not available on this member: %s does not contain it",
                         pool->spec->name, pool->folder);
    if (disks__mounted(pool->folder))
        return STATUS_OK;
    if (dir_make(pool->folder, 0711, err))
        return err->code;
    if (kind == LOOP_FILE ? loop__mount(pool, "btrfs", options, err) : mount_device(pool, options, err))
        return (int)err->code;
    if (RUN(NULL, ERROR_IGNORED, "btrfs", "qgroup", "clear-stale", pool->folder)) /* left by removed volumes */
        log_debug("pool.quotas", "pool=%s text=\"quotas are not enabled\"", pool->spec->name);
    btrfs__repair_quotas(pool->folder, false);
    return STATUS_OK;
}

int btrfs__remove(const struct pool *pool, struct error *err)
{
    enum source_kind kind = source_kind_of(pool->host, pool->spec);
    if (kind == DIRECTORY)
        return STATUS_OK; /* the administrator's directory stays, empty again */
    if (disks__unmount(pool->folder, err) || (kind == LOOP_FILE && loop__remove_file(pool, err)))
        return (int)err->code;
    return pool_dir__remove_empty(pool->folder, err);
}

/* ---- changes ---- */

int btrfs__update(const struct pool *pool, struct error *err)
{
    enum source_kind kind = source_kind_of(pool->host, pool->spec);
    const char *options = pools__value(pool->spec, "btrfs.mount_options");
    char *device = NULL, *remount = xasprintf("remount,%s", options);
    int status = kind == LOOP_FILE ? loop__grow(pool, &device, err) : STATUS_OK;
    if (!status && device) /* even if the size is unchanged, to finish an interrupted resize */
        status = RUN(NULL, err, "btrfs", "filesystem", "resize", "max", pool->folder);
    if (!status && kind != DIRECTORY)
        status = RUN(NULL, err, "mount", "-o", remount, pool->folder);
    free(device);
    free(remount);
    return status;
}
