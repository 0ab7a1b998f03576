/* The files in a disk, as one tree. libguestfs mounts the disk's file systems in a small virtual machine of its own.
 *
 * The root of the tree is that of the disk's operating system, with the mounts of its fstab, or else the disk's only
 * file system. GUEST_FILE_SYSTEMS has each file system on its own, under the name of its device. Paths have no empty
 * parts, and "" is the root. Symbolic links are not followed. Every function may block for long. */
#ifndef COVEY_HELPERS_ARCHIVE_GUEST_FILES_H
#define COVEY_HELPERS_ARCHIVE_GUEST_FILES_H

#include "guestfs_library.h"
#include <jansson.h>

#define GUEST_FILE_SYSTEMS "@filesystems"

struct guest_mount {
    const char *point, *device;
    const char *failure; /* why it could not be mounted, or NULL */
};

/* A part of the tree. Only one is mounted at a time. */
struct guest_view {
    const char *path;
    struct guest_mount *mounts; /* outer ones first; their points are paths in the view */
    size_t count;
    bool lacks_mounts; /* its fstab has not been read yet */
};

struct guest_files {
    struct guestfs_library library; /* set by the caller */
    struct guestfs_handle *handle;
    struct arena arena;
    struct guest_view *views; /* the root comes first, and may have no mounts */
    size_t view_count;
    struct guest_view *mounted; /* or NULL */
};

/* The exit of the process releases what this opens. */
int guest_files__open(struct guest_files *files, const char *disk, struct error *err);
/* Fills `out` as `restic-list` does. `name` selects one entry, unless it is "". */
int guest_files__list(struct guest_files *files, const char *directory, const char *name, const char *after,
                      json_t *out, struct error *err);
/* `out` is shorter only at the end of the file. */
int guest_files__read(struct guest_files *files, const char *path, int64_t offset, size_t length, struct buf *out,
                      struct error *err);

#endif
