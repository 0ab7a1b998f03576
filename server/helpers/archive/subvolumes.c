/* Nested btrfs subvolumes in an archive. They are stored as directories with a special owner name.
 * A target on another file system creates plain directories. */
#include "entries.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/btrfs.h>
#include <linux/btrfs_tree.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define WRITABLE "covey:subvolume"
#define READ_ONLY "covey:subvolume-ro"

bool helper__is_subvolume(int directory, uint64_t inode, bool *read_only)
{
    uint64_t flags = 0;
    const bool subvolume =
        inode == BTRFS_FIRST_FREE_OBJECTID && ioctl(directory, BTRFS_IOC_SUBVOL_GETFLAGS, &flags) == 0;
    *read_only = subvolume && (flags & BTRFS_SUBVOL_RDONLY) != 0;
    return subvolume;
}

bool helper__subvolume_create(int parent, const char *name)
{
    struct btrfs_ioctl_vol_args args = {0};
    snprintf(args.name, sizeof args.name, "%s", name);
    return ioctl(parent, BTRFS_IOC_SUBVOL_CREATE, &args) == 0;
}

bool helper__subvolume_lock(int subvolume)
{
    uint64_t flags = BTRFS_SUBVOL_RDONLY;
    return ioctl(subvolume, BTRFS_IOC_SUBVOL_SETFLAGS, &flags) == 0;
}

void helper__subvolume_mark(struct archive_entry *entry)
{
    const char *path = archive_entry_sourcepath(entry);
    bool read_only = false;
    if (!path || archive_entry_filetype(entry) != AE_IFDIR || archive_entry_ino64(entry) != BTRFS_FIRST_FREE_OBJECTID)
        return;
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (fd >= 0 && helper__is_subvolume(fd, BTRFS_FIRST_FREE_OBJECTID, &read_only))
        archive_entry_set_uname(entry, read_only ? READ_ONLY : WRITABLE);
    if (fd >= 0)
        close(fd);
}

void helper__subvolume_make(struct archive_entry *entry, const char *path, struct subvolumes *closed)
{
    const char *kind = archive_entry_uname(entry), *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
    if (archive_entry_filetype(entry) != AE_IFDIR || (!str_eq(kind, WRITABLE) && !str_eq(kind, READ_ONLY)))
        return;
    char *parent = slash ? xasprintf("%.*s", (int)(slash - path), path) : xstrdup(".");
    int fd = open(*parent ? parent : "/", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool made = fd >= 0 && helper__subvolume_create(fd, name); /* otherwise it becomes a directory */
    if (fd >= 0)
        close(fd);
    free(parent);
    if (made && str_eq(kind, READ_ONLY)) {
        closed->paths = xrealloc(closed->paths, (closed->count + 1) * sizeof(*closed->paths));
        closed->paths[closed->count++] = xstrdup(path);
    }
}

int helper__subvolumes_close(struct subvolumes *closed, bool complete, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < closed->count; i++) {
        int fd = complete && !status ? open(closed->paths[i], O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW) : -1;
        if (complete && !status && (fd < 0 || !helper__subvolume_lock(fd)))
            status = error_errno(err, errno, "Failed to make the subvolume \"%.200s\" read-only", closed->paths[i]);
        if (fd >= 0)
            close(fd);
        free(closed->paths[i]);
    }
    free(closed->paths);
    return status;
}
