/* The stubs of a share, and the mounts on them; see share.h. Any thread. */
#include "share.h"

#include "layout.h"
#include "proto/core/cleanup.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

static bool is_dot(const char *name)
{
    return str_eq(name, ".") || str_eq(name, "..");
}

/* Only after the stub's own mount is gone is `rootfs` a local path. */
int share__unbind_stub(struct share *fs, const char *stub, struct error *err)
{
    if (share__detach(fs, stub, err) != STATUS_OK) {
        return (int)err->code;
    }
    return share__detach(fs, arena_printf(&fs->arena, "%s/rootfs", stub), err);
}

int share__remove_stub(struct share *fs, const char *stub, struct error *err)
{
    if (share__unbind_stub(fs, stub, err) != STATUS_OK) {
        return (int)err->code;
    }
    DIR *directory = opendir(stub);
    if (directory == NULL) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to list %s", stub);
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        if (!is_dot(entry->d_name) && unlinkat(dirfd(directory), entry->d_name, 0) != 0) {
            (void)unlinkat(dirfd(directory), entry->d_name, AT_REMOVEDIR); /* the stub's removal reports a failure */
        }
    }
    closedir(directory);
    return pool_dir__remove_empty(stub, err);
}

int share__visit_stubs(struct share *fs, int (*visit)(struct share *fs, const char *stub, struct error *err),
                       struct error *err)
{
    int status = STATUS_OK;
    for (size_t kind = 0; kind < VOLUME_FOLDERS && status == STATUS_OK; kind++) {
        const char *parent = arena_printf(&fs->arena, "%s/%s", fs->local, volumes__folder(kind));
        DIR *directory = opendir(parent);
        if (directory == NULL) {
            continue;
        }
        for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(directory)) != NULL;) {
            if (!is_dot(entry->d_name)) {
                status = visit(fs, arena_printf(&fs->arena, "%s/%s", parent, entry->d_name), err);
            }
        }
        closedir(directory);
    }
    return status;
}

/* NFS mounts the nested file systems of an export by itself. If those were shared mounts, liblxc would look up each of
 * them at the start of any container, and wait for the server. */
int share__bind(const struct share *fs, const char *source, const char *point, struct error *err)
{
    if (mount(source, point, NULL, MS_BIND, NULL) != 0 ||
        (fs->kind == &share_nfs && mount(NULL, point, NULL, MS_PRIVATE, NULL) != 0)) {
        error_errno(err, errno, "Failed to mount %s", source);
        err->code = STATUS_FAILED_PRECONDITION; /* NOT_FOUND would mean that the volume is gone */
        return (int)err->code;
    }
    return STATUS_OK;
}

static bool is_same_file(const struct statx *a, const struct statx *b)
{
    return a->stx_dev_major == b->stx_dev_major && a->stx_dev_minor == b->stx_dev_minor && a->stx_ino == b->stx_ino;
}

/* Another member may have replaced the volume, and the pool may have been mounted again, even from another server. Only
 * a mount of the present server is therefore asked whether its directory still exists. A mount whose directory the
 * kernel has dropped from its cache still works, but cannot be mounted into an instance. */
bool share__is_bound(struct share *fs, const char *source, const char *point)
{
    const int sync = fs->kind->caches_names ? AT_STATX_FORCE_SYNC : AT_STATX_SYNC_AS_STAT;
    struct statx bound, wanted;
    char path[PATH_MAX] = "";
    AUTO(close_descriptor) const int fd = open(point, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    return fd >= 0 && statx(AT_FDCWD, source, 0, STATX_INO, &wanted) == 0 &&
           statx(fd, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_INO, &bound) == 0 && is_same_file(&bound, &wanted) &&
           statx(fd, "", AT_EMPTY_PATH | sync, STATX_BASIC_STATS, &bound) == 0 &&
           readlink(arena_printf(&fs->arena, "/proc/self/fd/%d", fd), path, sizeof path - 1) > 0 &&
           str_eq(strrchr(path, '/'), strrchr(point, '/'));
}

/* A stub without its mount must not stay, because it would look like an empty volume. */
int share__bind_existing(struct share *fs, const char *stub, const char *directory, struct error *err)
{
    AUTO(close_descriptor) const int fd = fs->kind->open_existing(fs, directory, err);
    if (fd < 0) {
        return (int)err->code;
    }
    const char *source = arena_printf(&fs->arena, "/proc/self/fd/%d", fd);
    const char *point = arena_printf(&fs->arena, "%s/rootfs", stub);
    if (share__is_bound(fs, source, point)) {
        return STATUS_OK;
    }
    if (share__unbind_stub(fs, stub, err) != STATUS_OK || dir_make(stub, 0700, err) != STATUS_OK ||
        dir_make(point, 0700, err) != STATUS_OK || share__bind(fs, source, point, err) != STATUS_OK) {
        (void)share__remove_stub(fs, stub, ERROR_IGNORED); /* the next use binds it, or fails */
        return (int)err->code;
    }
    return STATUS_OK;
}
