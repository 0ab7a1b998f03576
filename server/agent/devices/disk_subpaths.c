/* See disk_subpaths.h. */
#include "disk_subpaths.h"

#include "devices.h"
#include "proto/core/cleanup.h"
#include "server/agent/storage/nfs_volumes.h"
#include "server/agent/system/host_context.h"
#include "server/model/device_rules.h"
#include "server/model/devices/volume_source.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* What a disk's options initial.* request for its directory. -1 stands for the value of the volume's root. */
struct ownership {
    int64_t uid, gid, mode;
};

static struct stat with_ownership(struct stat root, const struct ownership *wanted)
{
    root.st_uid = wanted->uid >= 0 ? (uid_t)wanted->uid : root.st_uid;
    root.st_gid = wanted->gid >= 0 ? (gid_t)wanted->gid : root.st_gid;
    root.st_mode = wanted->mode >= 0 ? (mode_t)wanted->mode : root.st_mode;
    return root;
}

static int map_id(const struct device *device, const struct id_ranges *ids, bool group, int64_t *out, struct error *err)
{
    const char *key = group ? "initial.gid" : "initial.uid", *value = device_get(device, key);
    *out = value != NULL ? id_ranges_outside(ids, group, strtoll(value, NULL, 10)) : -1;
    if (value != NULL && *out < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": %s is outside the volume's UID/GID map", device->name, key);
    }
    return STATUS_OK;
}

/* `root` is the directory "rootfs" of the volume. The files of a shifted volume have another map than the container. */
static int read_ownership(const struct device_view *view, const struct device *device, const char *root,
                          struct ownership *out, struct error *err)
{
    const char *mode = device_get(device, "initial.mode");
    *out = (struct ownership){.uid = -1, .gid = -1, .mode = mode != NULL ? strtoll(mode, NULL, 8) : -1};
    if (device_get(device, "initial.uid") == NULL && device_get(device, "initial.gid") == NULL) {
        return STATUS_OK;
    }
    AUTO(id_ranges_free) struct id_ranges ids = {0};
    if (id_ranges_of_volume(dirname(arena_strdup(view->arena, root)), view->host->map.size, &ids, err) != STATUS_OK ||
        map_id(device, &ids, false, &out->uid, err) != STATUS_OK) {
        return (int)err->code;
    }
    return map_id(device, &ids, true, &out->gid, err);
}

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

enum if_missing { MISSING_IS_CREATED, MISSING_IS_IGNORED, MISSING_FAILS };

/* Returns 0 or an errno value. */
static int walk(int fd, char *path, enum if_missing missing, const struct ownership *wanted, struct stat *out)
{
    char *rest = NULL;
    int reason = fd < 0 || fstat(fd, out) < 0 ? errno : 0;
    const struct stat root = *out, last = with_ownership(root, wanted);
    for (char *name = strtok_r(path, "/", &rest); name != NULL && reason == 0; name = strtok_r(NULL, "/", &rest)) {
        int next = openat(fd, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
        if (next < 0 && errno == ENOENT && missing == MISSING_IS_IGNORED) {
            break;
        }
        if (next < 0 && errno == ENOENT && missing == MISSING_IS_CREATED) {
            next = create_directory(fd, name, rest[strspn(rest, "/")] == '\0' ? &last : &root);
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
    struct ownership wanted;
    *out = (struct stat){0};
    if (read_ownership(view, device, root, &wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    const enum if_missing missing = nfs_volume__has_directory(disks__volume(view, device)->volume) ? MISSING_FAILS
                                    : view->dry_run                                                ? MISSING_IS_IGNORED
                                                                                                   : MISSING_IS_CREATED;
    const int reason =
        walk(open(root, O_PATH | O_DIRECTORY | O_CLOEXEC), arena_strdup(view->arena, subpath), missing, &wanted, out);
    if (reason == ENOENT && missing == MISSING_FAILS) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": The subpath \"%.200s\" does not exist, and covey creates "
                         "nothing in an existing directory",
                         device->name, subpath);
    }
    if (reason == ELOOP) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": The subpath \"%.200s\" has a symbolic link or a special file",
                         device->name, subpath);
    }
    return reason == 0 ? STATUS_OK
                       : error_errno(err, reason, "Failed to start device \"%s\": Cannot open the subpath \"%.200s\"",
                                     device->name, subpath);
}
