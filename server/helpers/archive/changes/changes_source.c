/* Lists and opens the files of a volume that may be in use; see changes.h. */
#include "changes.h"

#include "proto/core/cleanup.h"
#include "server/helpers/common/confine.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <string.h>
#include <unistd.h>

enum { LEASE_WAIT_S = 60 }; /* the kernel breaks a lease after 45 seconds by default */

int changes__read_failed(const char *path, int why, struct error *err)
{
    error_errno(err, why, "Failed to read \"%.200s\"", path);
    if (why == EIO) { /* the receiver need not try another kind of transfer */
        err->code = STATUS_DATA_LOSS;
    }
    return (int)err->code;
}

int changes__extend_path(char path[HELPER_PATH_BYTES_MAX], const char *name, struct error *err)
{
    const size_t length = strlen(path), space = HELPER_PATH_BYTES_MAX - length;
    if ((size_t)snprintf(path + length, space, "/%s", name) >= space) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The volume has a path longer than %d bytes: \"%.200s\"",
                         HELPER_PATH_BYTES_MAX, path);
    }
    return STATUS_OK;
}

int changes__open_listed(int parent, const char *name, int flags, bool is_last, struct stat *st)
{
    const mode_t type = st->st_mode & S_IFMT;
    flags |= O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC | (type == S_IFDIR ? O_DIRECTORY : 0);
    int fd = openat(parent, name, flags);
    for (int waited_s = 0; fd < 0 && errno == EWOULDBLOCK && is_last; waited_s++) {
        if (waited_s == LEASE_WAIT_S) {
            return -1;
        }
        sleep(1);
        fd = openat(parent, name, flags);
    }
    if (fd < 0) { /* ENXIO: a socket has the name now. EWOULDBLOCK: a program has a lease on the file. */
        errno = errno == ENXIO || errno == EWOULDBLOCK ? ESTALE : errno;
        return -1;
    }
    errno = ESTALE;
    if (fstat(fd, st) < 0 || (st->st_mode & S_IFMT) != type) {
        close_descriptor(&fd);
        return -1;
    }
    return fd;
}

int changes__open_origin(int volume, const char *path, off_t *size)
{
    struct stat st;
    const int flags = O_RDONLY | O_NOATIME | O_NONBLOCK | O_NOCTTY;
    const int fd = helper__open_within(volume, path, flags, 0, RESOLVE_IN_ROOT | RESOLVE_NO_SYMLINKS);
    if (fd < 0 || fstat(fd, &st) < 0 || !S_ISREG(st.st_mode)) {
        close_descriptor(&fd);
        return -1;
    }
    *size = st.st_size;
    return fd;
}

/* What the host has mounted in a volume is not part of it, except a file system that is its `rootfs`. */
static bool is_foreign_mount(int directory, const char *path)
{
    struct statx info;
    return path[0] != '\0' && !str_eq(path, "/rootfs") && statx(directory, "", AT_EMPTY_PATH, STATX_TYPE, &info) == 0 &&
           (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* A name appears twice if it was deleted and created again meanwhile. */
static void sort_names(struct directory_names *list)
{
    size_t count = 0;
    if (list->count > 0) {
        qsort(list->names, list->count, sizeof *list->names, compare_names);
    }
    for (size_t i = 0; i < list->count; i++) {
        if (count == 0 || !str_eq(list->names[count - 1], list->names[i])) {
            list->names[count++] = list->names[i];
        }
    }
    list->count = count;
}

bool changes__list(int directory, const char *path, enum copy_scope scope, struct arena *arena,
                   struct directory_names *out)
{
    *out = (struct directory_names){0};
    if (is_foreign_mount(directory, path)) {
        return true;
    }
    const int copy = fcntl(directory, F_DUPFD_CLOEXEC, 0);
    DIR *listing = copy >= 0 ? fdopendir(copy) : NULL;
    if (listing == NULL) {
        close_descriptor(&copy);
        return false;
    }
    errno = 0;
    for (const struct dirent *child = readdir(listing); child != NULL; child = readdir(listing)) {
        const char *name = child->d_name;
        if (!str_eq(name, ".") && !str_eq(name, "..") && (path[0] != '\0' || changes__covers(scope, name))) {
            out->names = arena_grow(arena, out->names, out->count, sizeof *out->names);
            out->names[out->count++] = arena_strdup(arena, name);
        }
        errno = 0;
    }
    const int why = errno;
    closedir(listing);
    sort_names(out);
    errno = why;
    return why == 0;
}
