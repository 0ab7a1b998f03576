/* Mounts the directories that the host shares over virtiofs. Both operations succeed if there is nothing to do. */
#include "agent.h"
#include <errno.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mount.h>

enum {
    APPEAR_MS_MAX = 20 * 1000, /* until the guest has noticed a device that was just plugged in */
    RETRY_MS = 200,
};

/* Current kernels escape "#" in a mount's source, and getmntent() does not undo that. */
static bool is_tag(const char *source, const char *tag)
{
    for (; *tag != '\0'; tag++) {
        if (*tag == '#' && str_prefix(source, "\\043")) {
            source += sizeof "\\043" - 1;
        } else if (*source++ != *tag) {
            return false;
        }
    }
    return *source == '\0';
}

/* Returns the last mount point of the share, which the caller frees, or NULL. */
static char *find_mount(const json_t *share)
{
    char *found = NULL;
    FILE *mounts = setmntent("/proc/mounts", "re");
    for (const struct mntent *mount = NULL; mounts != NULL && (mount = getmntent(mounts)) != NULL;) {
        if (str_eq(mount->mnt_type, "virtiofs") && is_tag(mount->mnt_fsname, helper__text(share, "tag"))) {
            free(found);
            found = xstrdup(mount->mnt_dir);
        }
    }
    if (mounts != NULL) {
        endmntent(mounts);
    }
    return found;
}

/* Only the guest's own program knows all options. */
static int apply_options(const json_t *share, struct error *err)
{
    const bool readonly = json_is_true(json_object_get(share, "readonly"));
    char *options = xasprintf("%s%s", helper__text(share, "options"), readonly ? ",ro" : "");
    const char *const argv[] = {
        "mount", "-t", "virtiofs", "-o", options, helper__text(share, "tag"), helper__text(share, "path"), NULL};
    const int status = umount(helper__text(share, "path")) == 0 ? setup__run(argv, err)
                                                                : error_errno(err, errno, "Failed to mount it again");
    free(options);
    return status;
}

int shares__mount(const json_t *share, struct error *err)
{
    const char *path = helper__text(share, "path");
    const unsigned long flags = json_is_true(json_object_get(share, "readonly")) ? MS_RDONLY : 0;
    char *mounted = find_mount(share);
    if (mounted != NULL) {
        free(mounted);
        return STATUS_OK;
    }
    if (dir_make(path, 0755, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t deadline_ms = time_mono_ms() + APPEAR_MS_MAX;
    while (mount(helper__text(share, "tag"), path, "virtiofs", flags, NULL) < 0) {
        if (errno == ENODEV) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The guest's kernel does not support virtiofs");
        }
        if (errno != EINVAL || time_mono_ms() > deadline_ms) { /* EINVAL: no device has the tag */
            return error_errno(err, errno, "Failed to mount \"%.200s\"", path);
        }
        poll(NULL, 0, RETRY_MS);
    }
    return str_empty(helper__text(share, "options")) ? STATUS_OK : apply_options(share, err);
}

/* As in a container, a share is detached even if it is in use. */
int shares__unmount(const json_t *share, struct error *err)
{
    int status = STATUS_OK;
    for (char *path = NULL; status == STATUS_OK && (path = find_mount(share)) != NULL; free(path)) {
        if (umount2(path, MNT_DETACH) < 0) {
            status = error_errno(err, errno, "Failed to unmount \"%.200s\"", path);
        }
    }
    return status;
}
