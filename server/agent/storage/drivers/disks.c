/* Tools, loop files and mounts for drivers whose pools are file systems or disks of their own; see disks.h. */
#include "disks.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { UNMOUNT_TRIES = 40, UNMOUNT_AGAIN_MS = 50 };
#define LOOP_BYTES_MIN (INT64_C(5) << 30) /* of a file without `size`: a fifth of what is free, between these */
#define LOOP_BYTES_MAX (INT64_C(30) << 30)

int disks__run(struct buf *out, struct error *err, const char *const argv[])
{
    return tool__run_for(argv, NULL, out, DISK_TOOL_MS_MAX, err);
}

/* The first line of what a program prints; "" when it fails. */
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

bool disks__is_device(const char *path)
{
    struct stat st;
    return str_prefix(path, "/dev/") || (stat(path, &st) == 0 && S_ISBLK(st.st_mode));
}

bool disks__mounted(const char *folder)
{
    struct statx info;
    return statx(AT_FDCWD, folder, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &info) == 0 &&
           (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

int disks__unmount(const char *folder, struct error *err)
{
    for (int i = 0; disks__mounted(folder); i++) {
        if (umount2(folder, UMOUNT_NOFOLLOW) == 0)
            continue;
        if (errno != EBUSY || i == UNMOUNT_TRIES)
            return error_errno(err, errno, "Failed to unmount %s", folder);
        usleep(UNMOUNT_AGAIN_MS * 1000); /* whoever has just looked at it */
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

static int size_of(const struct pool *pool, int64_t *bytes, struct error *err)
{
    const char *text = pools__key(pool->spec, "size");
    struct statvfs disk;
    if (text)
        return size_parse(text, bytes)
                   ? error_set(err, STATUS_INVALID_ARGUMENT, "Invalid size of a storage pool: \"%.64s\"", text)
                   : STATUS_OK;
    if (statvfs(pool->host->state_dir, &disk) < 0)
        return error_errno(err, errno, "Failed to look at %s", pool->host->state_dir);
    *bytes = (int64_t)(disk.f_bavail * disk.f_frsize / 5);
    *bytes = *bytes < LOOP_BYTES_MIN ? LOOP_BYTES_MIN : *bytes > LOOP_BYTES_MAX ? LOOP_BYTES_MAX : *bytes;
    return STATUS_OK;
}

/* A file with a whole file system appears under its name, or none. */
static int make(const struct pool *pool, const char *path, int64_t bytes,
                int (*format)(const char *pool, const char *path, struct error *err), struct error *err)
{
    char *disks = xasprintf("%s/disks", pool->host->state_dir),
         *half = xasprintf("%s/.tmp-%s", disks, pool->spec->name);
    int status = dir_make(disks, 0700, err), fd = -1;
    if (!status && unlink(half) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", half);
    if (!status && ((fd = open(half, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600)) < 0 || ftruncate(fd, bytes) < 0))
        status = error_errno(err, errno, "Failed to make a file of %lld bytes for storage pool \"%s\"",
                             (long long)bytes, pool->spec->name);
    if (fd >= 0)
        close(fd);
    status = status || !format ? status : format(pool->spec->name, half, err);
    crash_point("pool:formatted");
    if (!status && rename(half, path) < 0)
        status = error_errno(err, errno, "Failed to make %s", path);
    status = status ? status : host__sync_dir(disks, err);
    if (status)
        unlink(half);
    free(disks);
    free(half);
    return status;
}

int loop__make(const struct pool *pool, int (*format)(const char *pool, const char *path, struct error *err),
               struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    char *path = loop__path(pool->host, pool->spec->name);
    struct stat st;
    int64_t bytes = 0;
    int status = stat(path, &st) == 0 ? STATUS_OK : size_of(pool, &bytes, err);
    if (!status && bytes)
        status = make(pool, path, bytes, format, err);
    if (!status) {
        const char *size = pools__key(pool->spec, "size");
        answer[0] = (struct pool_answer){"source", xstrdup(path)};
        answer[1] = (struct pool_answer){"size", size ? xstrdup(size)
                                                      : xasprintf("%lldB", (long long)(bytes ? bytes : st.st_size))};
    }
    free(path);
    return status;
}

char *loop__device(const char *path)
{
    struct buf out = {0};
    int status = RUN(&out, ERROR_IGNORED, "losetup", "--noheadings", "--output", "NAME", "--associated", path);
    char *device = first_line(&out, status);
    if (!*device) {
        free(device);
        return NULL;
    }
    return device;
}

int loop__attach(const char *path, char **device, struct error *err)
{
    struct buf out = {0};
    *device = loop__device(path);
    if (*device)
        return STATUS_OK;
    int status = RUN(&out, err, "losetup", "--find", "--show", path);
    *device = first_line(&out, status);
    if (status) {
        free(*device);
        *device = NULL;
    }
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
        status = error_errno(err, errno, "Failed to look at %s", file);
    else if (size_parse(size, &bytes))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Invalid size of a storage pool: \"%.64s\"", size);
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
        status = error_set(err, STATUS_FAILED_PRECONDITION, "No device shows %s", path);
    if (!status && path)
        status = RUN(NULL, err, "losetup", "--set-capacity", *device);
    if (status) {
        free(*device);
        *device = NULL;
    }
    free(path);
    return status;
}
