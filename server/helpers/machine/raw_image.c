/* See raw_image.h. */
#include "raw_image.h"

#include "proto/core/core.h"
#include "server/model/machines/machine_files.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <unistd.h>

enum { SERVER_BYTE, MACHINE_BYTE };

/* A copy of the volume's mount lacks the mounts within it. */
int raw_image_open_stand_in(const char *volume)
{
    char *rootfs = xasprintf("%s/rootfs", volume);
    const int tree = open_tree(AT_FDCWD, rootfs, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_SYMLINK_NOFOLLOW);
    const int fd = tree >= 0 ? openat(tree, MACHINE_DISK_NAME, O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC) : -1;
    const int reason = errno;
    if (tree >= 0) {
        close(tree);
    }
    free(rootfs);
    errno = reason;
    return fd;
}

/* The prefix is rbd_data.ID, or with a data pool rbd_data.POOL.ID. */
bool raw_image_owns_objects(const char *id, const char *prefix)
{
    static const char start[] = "rbd_data.";
    if (*id == '\0' || id[strspn(id, "0123456789abcdef")] != '\0' || !str_prefix(prefix, start)) {
        return false;
    }
    const char *rest = prefix + strlen(start);
    const size_t digits = strspn(rest, "0123456789");
    return str_eq(rest, id) || (digits > 0 && rest[digits] == '.' && str_eq(rest + digits + 1, id));
}

static struct flock lock_of(off_t byte)
{
    return (struct flock){.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = byte, .l_len = 1};
}

bool raw_image_lock_for_machine(int stand_in)
{
    struct flock lock = lock_of(MACHINE_BYTE);
    return fcntl(stand_in, F_OFD_SETLK, &lock) == 0;
}

bool raw_image_has_machine(int stand_in)
{
    struct flock lock = lock_of(MACHINE_BYTE);
    return fcntl(stand_in, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
}

bool raw_image_lock_for_server(int stand_in)
{
    struct flock lock = lock_of(SERVER_BYTE);
    return fcntl(stand_in, F_SETLK, &lock) == 0;
}

pid_t raw_image_find_server(int stand_in)
{
    struct flock lock = lock_of(SERVER_BYTE);
    return fcntl(stand_in, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK && lock.l_pid > 0 ? lock.l_pid : 0;
}
