/* Subvolumes nested in a volume. Containers create them, snapshots and clones include them, and each is sent as a
 * separate stream. The volume's user may have replaced directories by symbolic links, so no link is followed. Any
 * thread. */
#include "btrfs.h"
#include <btrfsutil.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int open_beneath(int folder, const char *path)
{
    struct open_how how = {.flags = O_RDONLY | O_DIRECTORY | O_CLOEXEC,
                           .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS};
    return (int)syscall(SYS_openat2, folder, path, &how, sizeof(how));
}

static int open_in_volume(const char *volume, const char *path)
{
    int folder = open(volume, O_RDONLY | O_DIRECTORY | O_CLOEXEC), fd = folder < 0 ? -1 : open_beneath(folder, path),
        why = errno;
    if (folder >= 0)
        close(folder);
    errno = why;
    return fd;
}

/* Gives a new entry the owner of its directory, so that the same user can write to it. */
static bool inherit_owner(int folder, const char *name)
{
    struct stat st;
    return fstat(folder, &st) == 0 && fchownat(folder, name, st.st_uid, st.st_gid, AT_SYMLINK_NOFOLLOW) == 0;
}

/* Opens the parent directory of `path`, and creates any missing directories on the way. */
static int open_parent(const char *volume, const char *path)
{
    int fd = open(volume, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    for (const char *at = path, *slash; fd >= 0 && (slash = strchr(at, '/')); at = slash + 1) {
        char *name = xasprintf("%.*s", (int)(slash - at), at);
        bool there = mkdirat(fd, name, 0700) == 0 ? inherit_owner(fd, name) : errno == EEXIST;
        int next = there ? open_beneath(fd, name) : -1, why = errno;
        close(fd);
        free(name);
        errno = why;
        fd = next;
    }
    return fd;
}

bool btrfs__has_inner(const char *path)
{
    struct btrfs_util_subvolume_iterator *list;
    uint64_t id;
    char *name = NULL;
    if (btrfs_util_create_subvolume_iterator(path, 0, 0, &list))
        return false;
    bool found = btrfs_util_subvolume_iterator_next(list, &name, &id) == BTRFS_UTIL_OK;
    if (found)
        free(name);
    btrfs_util_destroy_subvolume_iterator(list);
    return found;
}

int btrfs__inner_list(const char *volume, struct inner_volumes *out, struct error *err)
{
    struct btrfs_util_subvolume_iterator *list;
    enum btrfs_util_error code = btrfs_util_create_subvolume_iterator(volume, 0, 0, &list);
    *out = (struct inner_volumes){0};
    if (code)
        return btrfs__error(code, "list subvolumes", err);
    while (!code) {
        struct inner_volume one = {0};
        uint64_t id;
        if ((code = btrfs_util_subvolume_iterator_next(list, &one.path, &id)))
            break;
        char *path = xasprintf("%s/%s", volume, one.path);
        code = btrfs_util_get_subvolume_read_only(path, &one.read_only);
        free(path);
        out->items = xrealloc(out->items, (out->count + 1) * sizeof(one));
        out->items[out->count++] = one;
    }
    int status = code == BTRFS_UTIL_ERROR_STOP_ITERATION ? STATUS_OK : btrfs__error(code, "list subvolumes", err);
    btrfs_util_destroy_subvolume_iterator(list);
    if (status)
        inner_volumes_free(out);
    return status;
}

int btrfs__inner_make(const char *volume, const char *path, const char *from, struct error *err)
{
    const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
    int folder = open_parent(volume, path);
    if (folder < 0)
        return error_errno(err, errno, "Failed to open the parent directory of the subvolume \"%.200s\"", path);
    unlinkat(folder, name, AT_REMOVEDIR); /* a snapshot has an empty directory in place of a nested subvolume */
    int source = from ? open(from, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1, status = STATUS_OK;
    if (from && source < 0)
        status = error_errno(err, errno, "Failed to open %s", from);
    else if (from ? btrfs_util_create_snapshot_fd2(source, folder, name, 0, NULL, NULL)
                  : btrfs_util_create_subvolume_fd(folder, name, 0, NULL, NULL) || !inherit_owner(folder, name))
        status = error_errno(err, errno, "Failed to create the subvolume \"%.200s\"", path);
    if (source >= 0)
        close(source);
    close(folder);
    return status;
}

int btrfs__inner_lock(const char *volume, const char *path, bool read_only, struct error *err)
{
    int fd = open_in_volume(volume, path);
    if (fd < 0) /* it was removed or replaced by a link */
        return STATUS_OK;
    enum btrfs_util_error code = btrfs_util_set_subvolume_read_only_fd(fd, read_only);
    int status =
        code && code != BTRFS_UTIL_ERROR_NOT_SUBVOLUME ? btrfs__error(code, "change a subvolume", err) : STATUS_OK;
    close(fd);
    return status;
}

int btrfs__copy_read_only(const char *from, const char *to, bool read_only, struct error *err)
{
    struct inner_volumes inner;
    int status = btrfs__inner_list(from, &inner, err);
    for (size_t i = inner.count; i > 0 && !status; i--)
        if (inner.items[i - 1].read_only)
            status = btrfs__inner_lock(to, inner.items[i - 1].path, read_only, err);
    inner_volumes_free(&inner);
    return status;
}
