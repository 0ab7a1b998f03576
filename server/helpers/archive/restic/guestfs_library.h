/* The part of libguestfs that covey uses. The library is optional and has a stable ABI, so it is loaded at run time,
 * and the build needs no header. guestfs(3) describes the functions. */
#ifndef COVEY_HELPERS_ARCHIVE_GUESTFS_LIBRARY_H
#define COVEY_HELPERS_ARCHIVE_GUESTFS_LIBRARY_H

#include "proto/core/core.h"

enum { GUESTFS_DRIVE_READ_ONLY = 0, GUESTFS_DRIVE_FORMAT = 1, GUESTFS_LAST_OPTION = -1 };

struct guestfs_handle;

struct guestfs_stat {
    int64_t device, inode, mode, links, uid, gid, special_device, size, block_size, blocks;
    int64_t accessed_s, accessed_ns, modified_s, modified_ns, changed_s, changed_ns;
    int64_t spare[6];
};

struct guestfs_stats {
    uint32_t count;
    struct guestfs_stat *items;
};

/* A list of texts ends with NULL. The caller frees all results but that of last_error. */
struct guestfs_library {
    struct guestfs_handle *(*create)(void);
    void (*set_error_handler)(struct guestfs_handle *handle, void *callback, void *ud);
    const char *(*last_error)(struct guestfs_handle *handle);
    int (*last_errno)(struct guestfs_handle *handle);
    int (*config)(struct guestfs_handle *handle, const char *option, const char *value);
    int (*add_drive_opts)(struct guestfs_handle *handle, const char *file, ...);
    int (*launch)(struct guestfs_handle *handle);
    int (*is_ready)(struct guestfs_handle *handle);
    char **(*list_filesystems)(struct guestfs_handle *handle);
    char **(*inspect_os)(struct guestfs_handle *handle);
    char **(*inspect_get_mountpoints)(struct guestfs_handle *handle, const char *root);
    int (*mount_ro)(struct guestfs_handle *handle, const char *device, const char *point);
    int (*umount_all)(struct guestfs_handle *handle);
    char *(*realpath)(struct guestfs_handle *handle, const char *path);
    char **(*ls)(struct guestfs_handle *handle, const char *directory);
    struct guestfs_stats *(*lstatnslist)(struct guestfs_handle *handle, const char *directory, char *const *names);
    void (*free_statns_list)(struct guestfs_stats *stats);
    char *(*readlink)(struct guestfs_handle *handle, const char *path);
    char *(*pread)(struct guestfs_handle *handle, const char *path, int count, int64_t offset, size_t *size);
};

/* FAILED_PRECONDITION names the package if the library is missing. */
int guestfs_library__load(struct guestfs_library *out, struct error *err);
/* Accepts NULL. */
void guestfs_library__free_list(char **list);

#endif
