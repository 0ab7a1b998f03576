/* `volume-data`: finds the VOLUME paths of an application that hold data on its root disk. Files that are as the image
 * has shipped them do not count; files that a disk device hides do. A child with the privileges of the container's
 * root walks them. */
#include "layers.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/common/confine.h"

#include "proto/core/fnv.h"
#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

uint64_t volume_entry_hash(const char *name, unsigned depth, mode_t mode, int64_t size, int64_t mtime_s)
{
    const bool regular = S_ISREG(mode);
    char text[HELPER_PATH_BYTES_MAX];
    snprintf(text, sizeof text, "%" PRId64 " %" PRId64 " %u %.255s", regular ? size : -1, regular ? mtime_s : 0, depth,
             name);
    const uint64_t hash = fnv64(FNV64_BASIS, text, strlen(text));
    return regular || S_ISLNK(mode) ? hash : 0; /* sockets, pipes and device nodes hold no data */
}

/* Whether a disk device is mounted on this file. */
static bool is_mount_point(const struct stat *file, const json_t *disks)
{
    for (size_t i = 0; i < json_array_size(disks); i++) {
        struct stat disk;
        if (stat(json_string_value(json_array_get(disks, i)), &disk) == 0 && disk.st_ino == file->st_ino &&
            disk.st_dev == file->st_dev) {
            return true;
        }
    }
    return false;
}

/* Sums of volume_entry_hash(). An empty file below a disk device is the image's, or was created for the mount. */
struct summary {
    uint64_t all, without_mount_points;
};

static bool holds_data(uint64_t sum, const char *shipped)
{
    char text[24];
    snprintf(text, sizeof text, "%" PRIx64, sum);
    return sum != 0 && !str_eq(text, shipped);
}

static int summarize(const char *path, const json_t *disks, struct summary *sum, struct error *err)
{
    FTS *walk = fts_open((char *const[]){(char *)path, NULL}, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR, NULL);
    int reason = walk == NULL ? errno : 0;
    for (FTSENT *entry; reason == 0 && (entry = fts_read(walk)) != NULL;) {
        const struct stat *file = entry->fts_statp;
        if (entry->fts_info == FTS_NS || entry->fts_info == FTS_DNR || entry->fts_info == FTS_ERR) {
            reason = entry->fts_errno == ENOENT ? 0 : entry->fts_errno; /* the application may be running */
        } else if (!S_ISDIR(file->st_mode)) {
            const uint64_t hash = volume_entry_hash(entry->fts_name, (unsigned)entry->fts_level - 1, file->st_mode,
                                                    file->st_size, file->st_mtime);
            sum->all += hash;
            sum->without_mount_points += file->st_size == 0 && is_mount_point(file, disks) ? 0 : hash;
        }
    }
    if (walk != NULL) {
        fts_close(walk);
    }
    return reason == 0 ? STATUS_OK : error_errno(err, reason, "Failed to read \"%.200s\"", path);
}

static int find_data(void *ud, json_t *out, struct error *err)
{
    const json_t *disks = json_object_get(ud, "disks");
    json_t *volumes = json_object_get(ud, "volumes"), *found = json_array();
    json_object_set_new(out, "paths", found);
    for (void *at = json_object_iter(volumes); at != NULL; at = json_object_iter_next(volumes, at)) {
        const char *path = json_object_iter_key(at);
        const char *shipped = json_string_value(json_object_iter_value(at));
        struct summary sum = {0};
        if (chdir("/") < 0 || chdir(path) < 0 || chdir("/") < 0) {
            continue;
        }
        if (summarize(path, disks, &sum, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (holds_data(sum.all, shipped) && holds_data(sum.without_mount_points, shipped)) {
            json_array_append_new(found, json_string(path));
        }
    }
    return STATUS_OK;
}

/* Input: "volume", "size" (of its UID/GID map), "volumes" (path -> summary of the image's files) and "disks" (the
 * absolute paths of disk devices). Output: "paths". */
int helper__volume_data(const json_t *in, json_t *out, struct error *err)
{
    struct confined volume;
    if (helper__open_volume(helper__text(in, "volume"), helper__number(in, "size", 0), &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct confined root = volume;
    root.folder = openat(volume.folder, "rootfs", O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW); /* until the exit */
    const int status = root.folder >= 0 ? helper__query_confined(&root, find_data, (void *)in, out, err)
                                        : error_errno(err, errno, "Failed to open the instance's root directory");
    helper__close_volume(&volume);
    return status;
}
