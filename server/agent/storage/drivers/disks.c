/* Tools, loop files and mounts for drivers whose pools are separate file systems or disks; see disks.h. */
#include "disks.h"

#include "proto/core/cleanup.h"
#include "proto/core/size.h"
#include "server/agent/system/files.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/mounts.h"
#include "server/agent/system/tools.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/btrfs.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { UUID_LENGTH = 36, UNMOUNT_TRIES = 40, UNMOUNT_AGAIN_MS = 50 };
#define LOOP_BYTES_MIN (INT64_C(5) << 30) /* without `size`, a fifth of the free space, within these bounds */
#define LOOP_BYTES_MAX (INT64_C(30) << 30)

int disks__run(struct buf *out, struct error *err, const char *const argv[])
{
    return tool__run_for(argv, NULL, out, DISK_TOOL_MS_MAX, err);
}

/* Returns the first line of a program's output, or "" if it failed. Frees `out`. */
static char *first_line(struct buf *out, int status)
{
    char *text = status || !out->data ? xstrdup("") : xasprintf("%.*s", (int)strcspn(out->data, "\n"), out->data);
    buf_free(out);
    return text;
}

char *disks__property(const char *device, const char *name)
{
    struct buf out = {0};
    int status = RUN(&out, ERROR_IGNORED, "blkid", "-p", "-o", "value", "-s", name, device);
    return first_line(&out, status);
}

int disks__answer_uuid(const char *device, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    AUTO(free_memory) char *uuid = disks__property(device, "UUID");
    if (strlen(uuid) != UUID_LENGTH)
        return error_set(err, STATUS_INTERNAL, "Failed to find the file system that was created on \"%.200s\"", device);
    answer[0] = (struct pool_answer){"source", xstrdup(uuid)};
    return STATUS_OK;
}

int disks__missing(const struct pool *pool, const char *kind, const char *name, struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND,
                     "Storage pool \"%s\" is not available on this member: its %s \"%.200s\" is missing",
                     pool->spec->name, kind, name);
}

bool disks__is_device(const char *path)
{
    struct stat st;
    return str_prefix(path, "/dev/") || (stat(path, &st) == 0 && S_ISBLK(st.st_mode));
}

bool disks__mounted(const char *folder)
{
    struct statx info;
    if (statx(AT_FDCWD, folder, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &info) != 0)
        return errno == EIO && mounts_is_mount_point(folder); /* an XFS that has shut down */
    return (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

/* Reads the mount table, because the server of a network file system may hang. */
static bool is_btrfs(const char *folder)
{
    struct arena arena;
    arena_init(&arena);
    const struct mount *mount = mounts_find(mounts_read(&arena), folder);
    const bool found = mount != NULL && str_eq(mount->type, "btrfs");
    arena_clear(&arena);
    return found;
}

/* A scrub keeps a btrfs busy for hours. */
static void cancel_scrub(const char *folder)
{
    const int fd = open(folder, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd >= 0) {
        (void)ioctl(fd, BTRFS_IOC_SCRUB_CANCEL); /* fails if none is running */
        close(fd);
    }
}

int disks__unmount(const char *folder, struct error *err)
{
    for (int i = 0; disks__mounted(folder); i++) {
        if (umount2(folder, UMOUNT_NOFOLLOW) == 0)
            continue;
        if (errno != EBUSY || i == UNMOUNT_TRIES)
            return error_errno(err, errno, "Failed to unmount %s", folder);
        if (i == 0 && is_btrfs(folder))
            cancel_scrub(folder);
        usleep(UNMOUNT_AGAIN_MS * 1000); /* a process may be using it briefly */
    }
    return STATUS_OK;
}

/* ---- loop files ---- */

char *loop__path(const struct host *host, const char *pool)
{
    return xasprintf("%s/disks/%s.img", host->state_dir, pool);
}

bool loop__is_source(const struct host *host, const PoolSpec *spec)
{
    const char *source = pools__key(spec, "source");
    char *loop = loop__path(host, spec->name);
    bool own = !source || str_eq(source, loop);
    free(loop);
    return own;
}

static int choose_loop_size(const struct pool *pool, int64_t *bytes, struct error *err)
{
    const char *text = pools__key(pool->spec, "size");
    struct statvfs disk;
    if (text)
        return size_parse(text, bytes)
                   ? error_set(err, STATUS_INVALID_ARGUMENT, "Invalid storage pool size: \"%.64s\"", text)
                   : STATUS_OK;
    if (statvfs(pool->host->state_dir, &disk) < 0)
        return error_errno(err, errno, "Failed to inspect %s", pool->host->state_dir);
    *bytes = (int64_t)(disk.f_bavail * disk.f_frsize / 5);
    *bytes = *bytes < LOOP_BYTES_MIN ? LOOP_BYTES_MIN : *bytes > LOOP_BYTES_MAX ? LOOP_BYTES_MAX : *bytes;
    return STATUS_OK;
}

static int create_sparse_file(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    if (unlink(path) < 0 && errno != ENOENT)
        return error_errno(err, errno, "Failed to remove %s", path);
    int status = STATUS_OK, fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0 || ftruncate(fd, bytes) < 0)
        status = error_errno(err, errno, "Failed to create a file of %lld bytes for storage pool \"%s\"",
                             (long long)bytes, pool->spec->name);
    if (fd >= 0)
        close(fd);
    return status;
}

/* The file gets its name only when it has been formatted completely. */
static int create_loop_file(const struct pool *pool, const char *path, int64_t bytes,
                            int (*format)(const char *pool, const char *path, struct error *err), struct error *err)
{
    char *disks = xasprintf("%s/disks", pool->host->state_dir);
    char *temporary = xasprintf("%s/.tmp-%s", disks, pool->spec->name);
    int status;
    if (dir_make(disks, 0700, err) || create_sparse_file(pool, temporary, bytes, err) ||
        (format && format(pool->spec->name, temporary, err))) {
        status = (int)err->code;
    } else {
        crash_point("pool:formatted");
        status = rename(temporary, path) < 0 ? error_errno(err, errno, "Failed to create %s", path)
                                             : host__sync_dir(disks, err);
    }
    if (status)
        unlink(temporary);
    free(disks);
    free(temporary);
    return status;
}

int loop__make(const struct pool *pool, int (*format)(const char *pool, const char *path, struct error *err),
               struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    char *path = loop__path(pool->host, pool->spec->name);
    struct stat st;
    int64_t bytes = 0;
    int status = stat(path, &st) == 0 ? STATUS_OK : choose_loop_size(pool, &bytes, err);
    if (!status && bytes)
        status = create_loop_file(pool, path, bytes, format, err);
    if (!status) {
        const char *size = pools__key(pool->spec, "size");
        answer[0] = (struct pool_answer){"source", xstrdup(path)};
        answer[1] = (struct pool_answer){"size", size ? xstrdup(size)
                                                      : xasprintf("%lldB", (long long)(bytes ? bytes : st.st_size))};
    }
    free(path);
    return status;
}

int loop__remove_file(const struct pool *pool, struct error *err)
{
    char *path = loop__path(pool->host, pool->spec->name);
    int status = unlink(path) < 0 && errno != ENOENT ? error_errno(err, errno, "Failed to remove %s", path) : STATUS_OK;
    free(path);
    return status;
}

int loop__grow_file(const struct pool *pool, char **path, struct error *err)
{
    const char *size = pools__key(pool->spec, "size");
    char *file = loop__path(pool->host, pool->spec->name);
    struct stat st;
    int64_t bytes = 0;
    int status = STATUS_OK;
    *path = NULL;
    if (!size)
        status = STATUS_OK;
    else if (stat(file, &st) < 0)
        status = error_errno(err, errno, "Failed to inspect %s", file);
    else if (size_parse(size, &bytes))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Invalid storage pool size: \"%.64s\"", size);
    else if (bytes < st.st_size)
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Storage pool \"%s\" has %lld bytes: a pool can only grow",
                           pool->spec->name, (long long)st.st_size);
    else if (truncate(file, bytes) < 0)
        status = error_errno(err, errno, "Failed to grow %s", file);
    else
        *path = xstrdup(file);
    free(file);
    return status;
}

int loop__grow(const struct pool *pool, char **device, struct error *err)
{
    char *path = NULL;
    int status = loop__grow_file(pool, &path, err);
    *device = NULL;
    if (!status && path && !(*device = loop__device(path)))
        status = error_set(err, STATUS_FAILED_PRECONDITION, "No loop device is attached to %s", path);
    if (!status && path)
        status = RUN(NULL, err, "losetup", "--set-capacity", *device);
    if (status) {
        free(*device);
        *device = NULL;
    }
    free(path);
    return status;
}
