/* Creates, opens and removes the files of a copy, also locked ones; see changes.h. */
#include "changes.h"

#include "server/model/storage/file_flags.h"
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <unistd.h>

enum { REMOVE_FDS_MAX = 16 };

bool changes__unlock(int fd)
{
    const unsigned flags = file_flags_get(fd);
    return (flags & FILE_FLAGS_LOCKS) == 0 || broker__set_flags(fd, flags & ~(unsigned)FILE_FLAGS_LOCKS);
}

struct unlocked_file {
    int fd;
    unsigned flags; /* that it had */
};

/* Call this after a failure. Returns false, and keeps errno, unless a lock may have been its cause and is gone now. */
static bool unlock_refusing(int parent, const char *name, struct unlocked_file *out)
{
    struct stat st;
    if (errno != EPERM) {
        return false;
    }
    const bool has_flags =
        fstatat(parent, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && (S_ISREG(st.st_mode) || S_ISDIR(st.st_mode));
    out->fd = has_flags ? openat(parent, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC) : -1;
    out->flags = out->fd >= 0 ? file_flags_get(out->fd) : 0;
    if ((out->flags & FILE_FLAGS_LOCKS) != 0 && changes__unlock(out->fd)) {
        return true;
    }
    if (out->fd >= 0) {
        close(out->fd);
    }
    errno = EPERM;
    return false;
}

/* For the file's other names, whose metadata may have been set already. Passes on the `result` of a system call. */
static int lock_again(const struct unlocked_file *file, int result)
{
    struct stat st;
    int why = errno;
    if (fstat(file->fd, &st) < 0 || (st.st_nlink > 0 && !broker__set_flags(file->fd, file->flags))) {
        result = -1;
        why = errno;
    }
    close(file->fd);
    errno = why;
    return result;
}

int changes__open_unlocked(int parent, const char *name, int flags)
{
    struct unlocked_file unlocked;
    flags |= O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC;
    int fd = openat(parent, name, flags, 0600);
    if (fd < 0 && unlock_refusing(parent, name, &unlocked)) {
        close(unlocked.fd);
        fd = openat(parent, name, flags, 0600);
    }
    return fd;
}

bool changes__create_special(int parent, const char *name, mode_t mode, dev_t device, const char *target)
{
    return (S_ISLNK(mode) ? symlinkat(target, parent, name) : mknodat(parent, name, mode & S_IFMT, device)) == 0 &&
           fchdir(parent) == 0;
}

bool changes__link(const char *first_path, int parent, const char *name)
{
    struct unlocked_file first;
    int result = linkat(AT_FDCWD, first_path, parent, name, 0);
    if (result < 0 && unlock_refusing(AT_FDCWD, first_path, &first)) {
        result = lock_again(&first, linkat(AT_FDCWD, first_path, parent, name, 0));
    }
    return result == 0;
}

static int unlock_directory(const char *path, const struct stat *st, int type, struct FTW *position)
{
    const int fd = type == FTW_D ? open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC) : -1;
    if (fd >= 0) {
        (void)changes__unlock(fd); /* the removal reports what stays locked */
        close(fd);
    }
    return 0;
}

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *position)
{
    struct unlocked_file file;
    const int result = remove(path);
    if (result == 0 || type == FTW_DP || !unlock_refusing(AT_FDCWD, path, &file)) {
        return result;
    }
    return lock_again(&file, remove(path));
}

static bool remove_tree(const char *path)
{
    return nftw(path, remove_one, REMOVE_FDS_MAX, FTW_DEPTH | FTW_PHYS) == 0;
}

/* ENOENT: a device node that was left out. */
bool changes__remove(int parent, const char *name, const char *path)
{
    return unlinkat(parent, name, 0) == 0 || errno == ENOENT ||
           ((errno == EISDIR || errno == EPERM) && remove_tree(path)) ||
           (errno == EPERM && nftw(path, unlock_directory, REMOVE_FDS_MAX, FTW_PHYS) == 0 && remove_tree(path));
}
