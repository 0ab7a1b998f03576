/* `places`: see commands.h. Links are only read as text and never followed by the kernel, so none leads out of the
 * container. The code that mounts at the result follows no link either, so a link that changes meanwhile can only make
 * the mount fail. */
#include "commands.h"
#include "mounts.h"
#include "server/helpers/common/confine.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    LINKS_MAX = 40, /* on one path, as in the kernel */
    ROUNDS_MAX = 8, /* for disks whose path depends on a link in another disk */
};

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

static bool is_within(const char *path, const char *directory)
{
    const size_t length = strlen(directory);
    return strncmp(path, directory, length) == 0 && (path[length] == '/' || path[length] == '\0');
}

/* Returns the innermost other mount that covers the path, or NULL if the path is on the root file system. */
static struct mount_point *find_cover(const struct layout *layout, const struct mount_point *self, const char *path)
{
    struct mount_point *cover = NULL;
    for (size_t i = 0; i < layout->count; i++) {
        struct mount_point *other = &layout->places[i];
        if (other != self && other->path != NULL && is_within(path, other->path) &&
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
        if (*path++ == '\0') {
            return -1;
        }
        if (!cover->opened) {
            struct error unused = ERROR_INIT;
            cover->tree = helper__open_disk(cover->mount, &unused);
            cover->opened = true;
        }
        directory = cover->tree;
    } else if (!layout->mounted && (is_within(path, "dev") || is_within(path, "proc") || is_within(path, "sys"))) {
        return -1; /* liblxc mounts separate file systems over these */
    }
    return helper__open_within(directory, path, O_PATH | O_NOFOLLOW | O_CLOEXEC, 0,
                               RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
}

/* Returns false if it is not a link. That includes what cannot be opened; the mount reports the reason later. */
static bool read_link(const struct layout *layout, const struct mount_point *self, const char *path, char out[PATH_MAX])
{
    const int fd = open_entry(layout, self, path);
    if (fd < 0) {
        return false;
    }
    const ssize_t length = readlinkat(fd, "", out, PATH_MAX - 1);
    close(fd);
    out[length > 0 ? length : 0] = '\0';
    return length > 0;
}

static void remove_last_component(char *path)
{
    char *slash = strrchr(path, '/');
    *(slash != NULL ? slash : path) = '\0';
}

static int refuse_path(const struct mount_point *place, const char *why, struct error *err)
{
    return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to start device \"%s\": Path \"/%.200s\" %s",
                     helper__text(place->mount, "device"), helper__text(place->mount, "path"), why);
}

static int resolve_mount_point(const struct layout *layout, struct mount_point *place, char out[PATH_MAX],
                               struct error *err)
{
    char rest[PATH_MAX];
    char target[PATH_MAX];
    unsigned links = 0;
    if (snprintf(rest, sizeof rest, "%s", helper__text(place->mount, "path")) >= PATH_MAX) {
        return refuse_path(place, "is too long", err);
    }
    out[0] = '\0';
    place->indirect = false;
    for (const char *at = rest + strspn(rest, "/"); *at != '\0'; at += strspn(at, "/")) {
        const char *name = at;
        const size_t length = strcspn(at, "/");
        const size_t used = strlen(out);
        at += length;
        if (length <= 2 && strspn(name, ".") == length) {
            place->indirect = true;
            if (length == 2) {
                remove_last_component(out);
            }
            continue;
        }
        if (used + length + 2 > PATH_MAX) {
            return refuse_path(place, "is too long", err);
        }
        snprintf(out + used, PATH_MAX - used, "%s%.*s", used > 0 ? "/" : "", (int)length, name);
        if (!read_link(layout, place, out, target)) {
            continue;
        }
        const size_t head = strlen(target);
        if (++links > LINKS_MAX || head + strlen(at) >= PATH_MAX) {
            return refuse_path(place, "has too many levels of symbolic links in the instance", err);
        }
        place->indirect = true;
        out[target[0] == '/' ? 0 : used] = '\0';
        memcpy(target + head, at, strlen(at) + 1);
        memcpy(rest, target, strlen(target) + 1);
        at = rest;
    }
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

static int list_paths(const struct layout *layout, json_t *out, struct error *err)
{
    json_t *paths = json_array();
    json_object_set_new(out, "paths", paths);
    for (size_t i = 0; i < layout->count; i++) {
        const struct mount_point *place = &layout->places[i];
        if (covers_file_with_directory(layout, place)) {
            return refuse_path(place, "is a file in the instance, so a directory cannot be mounted there", err);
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
