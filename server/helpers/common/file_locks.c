/* See file_locks.h. */
#include "file_locks.h"

#include "server/model/storage/file_flags.h"
#include <dirent.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    OPEN_FLAGS = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_NOATIME | O_CLOEXEC,
    DEPTH_MAX = 512, /* each level holds a descriptor; dir_remove_all() moves deeper directories up */
};

struct walk {
    file_tree_visitor *visit;
    void *ud;
    bool is_incomplete;
};

static int open_entry(int directory, const char *name, int flags, uint64_t resolve)
{
    struct open_how how = {.flags = (uint64_t)(OPEN_FLAGS | flags), .resolve = resolve};
    return (int)syscall(SYS_openat2, directory, name, &how, sizeof how);
}

/* Returns false if the visitor has ended the walk. */
static bool walk_entry(struct walk *walk, int parent, const char *name, unsigned char type, unsigned depth)
{
    if (!walk->visit(walk->ud, parent, name, type)) {
        return false;
    }
    if (type != DT_DIR && type != DT_UNKNOWN) {
        return true;
    }
    const int fd = depth < DEPTH_MAX ? open_entry(parent, name, O_DIRECTORY, depth > 0 ? RESOLVE_NO_XDEV : 0) : -1;
    if (fd < 0) {
        const bool has_entries = errno != ENOENT && errno != ENOTDIR && errno != ELOOP && errno != EXDEV;
        walk->is_incomplete |= depth == DEPTH_MAX || has_entries;
        return true;
    }
    DIR *directory = fdopendir(fd);
    if (directory == NULL) {
        core_oom();
    }
    bool continues = true;
    while (continues) {
        errno = 0;
        const struct dirent *entry = readdir(directory);
        if (entry == NULL) {
            walk->is_incomplete |= errno != 0;
            break;
        }
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
            continues = walk_entry(walk, fd, entry->d_name, entry->d_type, depth + 1);
        }
    }
    closedir(directory);
    return continues;
}

bool file_tree_visit(int directory, const char *name, file_tree_visitor *visit, void *ud)
{
    struct walk walk = {.visit = visit, .ud = ud};
    return walk_entry(&walk, directory, name, DT_UNKNOWN, 0) && !walk.is_incomplete;
}

/* A mount point is left alone, unless the walk begins there. */
static bool clear_entry(void *ud, int directory, const char *name, unsigned char type)
{
    bool *has_cleared = ud;
    struct statx info;
    if (statx(directory, name, AT_SYMLINK_NOFOLLOW | AT_STATX_DONT_SYNC, STATX_TYPE, &info) < 0 ||
        (info.stx_attributes & (STATX_ATTR_IMMUTABLE | STATX_ATTR_APPEND)) == 0 ||
        !(S_ISREG(info.stx_mode) || S_ISDIR(info.stx_mode))) {
        return true;
    }
    const int fd = open_entry(directory, name, 0, directory != AT_FDCWD ? RESOLVE_NO_XDEV : 0);
    if (fd >= 0) {
        const unsigned flags = file_flags_get(fd), unlocked = flags & ~(unsigned)FILE_FLAGS_LOCKS;
        *has_cleared |= flags != unlocked && file_flags_set(fd, unlocked) && file_flags_get(fd) == unlocked;
        close(fd);
    }
    return true;
}

bool file_locks_clear(const char *path)
{
    bool has_cleared = false;
    (void)file_tree_visit(AT_FDCWD, path, clear_entry, &has_cleared); /* what stays locked fails with its own error */
    return has_cleared;
}

int file_locks_remove_all(const char *path, struct error *err)
{
    for (;;) {
        struct error why = ERROR_INIT;
        const int status = dir_remove_all(path, &why);
        if (status == STATUS_OK) {
            return STATUS_OK;
        }
        if (!file_locks_clear(path)) {
            *err = why;
            return status;
        }
    }
}
