/* `places`: see commands.h. Links are only read as text and never followed by the kernel, so none leads out of the
 * container. The code that mounts at the result follows no link either, so a link that changes meanwhile can only make
 * the mount fail. */
#include "commands.h"
#include "mounts.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/link_path.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ROUNDS_MAX = 8 }; /* for disks whose path depends on a link in another disk */

/* Paths here have no leading, trailing or double slash; "" is the root. */
struct mount_point {
    const json_t *mount;
    char *path;    /* as resolved so far */
    bool indirect; /* the given path has a link, "." or ".." */
    bool opened;
    int tree; /* the content of the disk, once opened */
};

struct layout {
    int root;
    bool mounted;
    struct mount_point *places;
    size_t count;
};

/* Returns the innermost other mount that covers the path, or NULL if the path is on the root file system. */
static struct mount_point *find_cover(const struct layout *layout, const struct mount_point *self, const char *path)
{
    struct mount_point *cover = NULL;
    for (size_t i = 0; i < layout->count; i++) {
        struct mount_point *other = &layout->places[i];
        if (other != self && other->path != NULL && link_path_is_within(path, other->path) &&
            (cover == NULL || strlen(other->path) > strlen(cover->path))) {
            cover = other;
        }
    }
    return cover;
}

/* Opens the entry that the container will see at the path, with O_PATH. Returns -1 if that is not possible. */
static int open_entry(const struct layout *layout, const struct mount_point *self, const char *path)
{
    struct mount_point *cover = find_cover(layout, self, path);
    int directory = layout->root;
    if (cover != NULL) {
        path += strlen(cover->path);
        // NOLINTNEXTLINE(clang-analyzer-core.NullDereference): a cover is found only for a path
        if (*path++ == '\0') {
            return -1;
        }
        if (!cover->opened) {
            struct error unused = ERROR_INIT;
            cover->tree = helper__open_disk(cover->mount, &unused);
            cover->opened = true;
        }
        directory = cover->tree;
    } else if (!layout->mounted && (link_path_is_within(path, "dev") || link_path_is_within(path, "proc") ||
                                    link_path_is_within(path, "sys"))) {
        return -1; /* liblxc mounts separate file systems over these */
    }
    return helper__open_within(directory, path, O_PATH | O_NOFOLLOW | O_CLOEXEC, 0,
                               RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
}

struct place_walk {
    const struct layout *layout;
    const struct mount_point *self;
};

/* Returns false if it is not a link. That includes what cannot be opened; the mount reports the reason later. */
static bool read_link(void *ud, const char *path, bool is_last, char out[PATH_MAX])
{
    const struct place_walk *walk = ud;
    const int fd = open_entry(walk->layout, walk->self, path);
    if (fd < 0) {
        return false;
    }
    const ssize_t length = readlinkat(fd, "", out, PATH_MAX - 1);
    close(fd);
    out[length > 0 ? length : 0] = '\0';
    return length > 0;
}

static int refuse_path(const struct mount_point *place, const char *why, struct error *err)
{
    return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to start device \"%s\": Path \"/%.200s\" %s",
                     helper__text(place->mount, "device"), helper__text(place->mount, "path"), why);
}

static int resolve_mount_point(const struct layout *layout, struct mount_point *place, char out[PATH_MAX],
                               struct error *err)
{
    struct link_path walk = {.read = read_link, .ud = &(struct place_walk){layout, place}};
    const int failure = link_path_resolve(&walk, helper__text(place->mount, "path"));
    if (failure != 0) {
        return refuse_path(
            place, failure == ELOOP ? "has too many levels of symbolic links in the instance" : "is too long", err);
    }
    place->indirect = walk.indirect;
    memcpy(out, walk.resolved, PATH_MAX);
    return out[0] != '\0' ? STATUS_OK : refuse_path(place, "leads to the root directory of the instance", err);
}

/* Repeats until no path changes, because a disk may contain or hide a link on another disk's path. */
static int resolve_all(const struct layout *layout, struct error *err)
{
    const struct mount_point *changed = NULL;
    for (unsigned round = 0; round < ROUNDS_MAX; round++) {
        changed = NULL;
        for (size_t i = 0; i < layout->count; i++) {
            struct mount_point *place = &layout->places[i];
            char path[PATH_MAX];
            if (resolve_mount_point(layout, place, path, err) != STATUS_OK) {
                return (int)err->code;
            }
            if (!str_eq(place->path, path)) {
                free(place->path);
                place->path = xstrdup(path);
                changed = place;
            }
        }
        if (changed == NULL) {
            return STATUS_OK;
        }
    }
    return refuse_path(changed, "has symbolic links that lead back and forth between disks", err);
}

/* liblxc would fail with several lines about its own paths. */
static bool covers_file_with_directory(const struct layout *layout, const struct mount_point *place)
{
    if (layout->mounted || !json_is_true(json_object_get(place->mount, "folder"))) {
        return false;
    }
    struct stat entry;
    const int fd = open_entry(layout, place, place->path);
    const bool is_file = fd >= 0 && fstat(fd, &entry) == 0 && S_ISREG(entry.st_mode);
    if (fd >= 0) {
        close(fd);
    }
    return is_file;
}

/* A running container would otherwise lose its present disk for the time of an attempt that cannot succeed. */
static bool leads_through_file(const struct layout *layout, const struct mount_point *place)
{
    errno = 0;
    const int fd = open_entry(layout, place, place->path);
    if (fd >= 0) {
        close(fd);
    }
    return fd < 0 && errno == ENOTDIR;
}

static int list_paths(const struct layout *layout, json_t *out, struct error *err)
{
    json_t *paths = json_array();
    json_object_set_new(out, "paths", paths);
    for (size_t i = 0; i < layout->count; i++) {
        const struct mount_point *place = &layout->places[i];
        if (covers_file_with_directory(layout, place)) {
            return refuse_path(place, "is a file in the instance, so a directory cannot be mounted there", err);
        }
        if (leads_through_file(layout, place)) {
            return refuse_path(place, "is below a file in the instance", err);
        }
        if (json_array_append_new(paths, place->indirect ? json_string(place->path) : json_null()) < 0) {
            return refuse_path(place, "leads to a name that is not UTF-8", err);
        }
    }
    return STATUS_OK;
}

int helper__places(const json_t *in, json_t *out, struct error *err)
{
    const json_t *mounts = json_object_get(in, "mounts");
    struct layout layout = {.root = open(helper__text(in, "root"), O_PATH | O_DIRECTORY | O_CLOEXEC),
                            .mounted = json_is_true(json_object_get(in, "mounted")),
                            .count = json_array_size(mounts)};
    if (layout.root < 0) {
        return error_errno(err, errno, "Failed to open the root directory of the instance");
    }
    layout.places = xcalloc(layout.count + 1, sizeof *layout.places);
    for (size_t i = 0; i < layout.count; i++) {
        layout.places[i].mount = json_array_get(mounts, i);
    }
    int status = resolve_all(&layout, err);
    if (status == STATUS_OK) {
        status = list_paths(&layout, out, err);
    }
    for (size_t i = 0; i < layout.count; i++) {
        free(layout.places[i].path); /* the descriptors close with this process */
    }
    free(layout.places);
    return status;
}
