/* The flags of chattr that travel with a regular file or a directory: S, D, d, A, i and a. The others describe how one
 * file system stores data. */
#ifndef COVEY_SERVER_MODEL_FILE_FLAGS_H
#define COVEY_SERVER_MODEL_FILE_FLAGS_H

#include <errno.h>
#include <linux/fs.h>
#include <sys/ioctl.h>

enum {
    /* Only the host's root can change these two. They prevent all changes of a file, so a copy gets them last. */
    FILE_FLAGS_LOCKS = FS_IMMUTABLE_FL | FS_APPEND_FL,
    FILE_FLAGS_KEPT = FS_SYNC_FL | FS_DIRSYNC_FL | FS_NODUMP_FL | FS_NOATIME_FL | FILE_FLAGS_LOCKS,
    /* These protect a file's data, so a move must not lose them. The flags d and A only save work. */
    FILE_FLAGS_REQUIRED = FS_SYNC_FL | FS_DIRSYNC_FL | FILE_FLAGS_LOCKS,
};

/* Returns 0 if the file system has no flags. */
static inline unsigned file_flags_get_all(int fd)
{
    unsigned flags = 0;
    return ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0 ? flags : 0;
}

static inline unsigned file_flags_get(int fd)
{
    return file_flags_get_all(fd) & FILE_FLAGS_KEPT;
}

/* Inverts the flags `changed` in *now and in the file, one by one. */
static inline bool file_flags_invert(int fd, unsigned *now, unsigned changed)
{
    for (unsigned left = changed; left != 0; left &= left - 1) {
        const unsigned next = *now ^ (left & -left);
        if (ioctl(fd, FS_IOC_SETFLAGS, &next) == 0) {
            *now = next;
        } else if (errno != EOPNOTSUPP && errno != EINVAL) {
            return false;
        }
    }
    return true;
}

/* Leaves out each flag that the file system does not support. Returns false and sets errno after another failure. */
static inline bool file_flags_set(int fd, unsigned wanted)
{
    unsigned now = 0;
    if (ioctl(fd, FS_IOC_GETFLAGS, &now) < 0) {
        return errno == ENOTTY || errno == EOPNOTSUPP || errno == ENOSYS || errno == EINVAL;
    }
    const unsigned changed = (now ^ wanted) & FILE_FLAGS_KEPT;
    /* ext4 changes no other flag of an immutable file. */
    return changed == 0 || (file_flags_invert(fd, &now, now & FS_IMMUTABLE_FL) &&
                            file_flags_invert(fd, &now, changed & ~(unsigned)FS_IMMUTABLE_FL) &&
                            file_flags_invert(fd, &now, wanted & FS_IMMUTABLE_FL));
}

/* For a directory on btrfs, whose new files inherit the flag. Returns false and sets errno after a failure. */
static inline bool file_flags_disable_copy_on_write(int directory)
{
    unsigned flags = 0;
    return ioctl(directory, FS_IOC_GETFLAGS, &flags) == 0 &&
           ioctl(directory, FS_IOC_SETFLAGS, &(unsigned){flags | FS_NOCOW_FL}) == 0;
}

#endif
