/* See disk_subpaths.h. */
#include "disk_subpaths.h"

#include "server/model/device_rules.h"
#include "server/model/devices/volume_source.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

/* Returns a descriptor, or -1 with errno. */
static int create_directory(int parent, const char *name, const struct stat *like)
{
    if (mkdirat(parent, name, 0700) < 0 && errno != EEXIST) {
        return -1;
    }
    const int fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd >= 0 && (fchown(fd, like->st_uid, like->st_gid) < 0 || fchmod(fd, like->st_mode & ALLPERMS) < 0)) {
        const int reason = errno;
        close(fd);
        errno = reason;
        return -1;
    }
    return fd;
}

/* Returns 0 or an errno value. */
static int walk(int fd, char *path, bool creates, struct stat *out)
{
    char *rest = NULL;
    int reason = fd < 0 || fstat(fd, out) < 0 ? errno : 0;
    const struct stat root = *out;
    for (char *name = strtok_r(path, "/", &rest); name != NULL && reason == 0; name = strtok_r(NULL, "/", &rest)) {
        int next = openat(fd, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
        if (next < 0 && errno == ENOENT && !creates) {
            break;
        }
        if (next < 0 && errno == ENOENT) {
            next = create_directory(fd, name, &root);
        }
        reason = next < 0 || fstat(next, out) < 0 ? errno : S_ISDIR(out->st_mode) || S_ISREG(out->st_mode) ? 0 : ELOOP;
        close(fd);
        fd = next;
    }
    if (fd >= 0) {
        close(fd);
    }
    return reason;
}

int disk_subpaths__find(const struct device_view *view, const struct device *device, const char *root, struct stat *out,
                        struct error *err)
{
    const char *subpath = volume_source_subpath(device_get(device, "source"));
    *out = (struct stat){0};
    const int reason =
        walk(open(root, O_PATH | O_DIRECTORY | O_CLOEXEC), arena_strdup(view->arena, subpath), !view->dry_run, out);
    if (reason == ELOOP) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": The subpath \"%.200s\" has a symbolic link or a special file",
                         device->name, subpath);
    }
    return reason == 0 ? STATUS_OK
                       : error_errno(err, reason, "Failed to start device \"%s\": Cannot open the subpath \"%.200s\"",
                                     device->name, subpath);
}
