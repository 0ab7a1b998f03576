/* Fills an empty volume with the files that it covers. This runs inside the container, so no link leads out of it. The
 * copy is made in PARTIAL, which is renamed to COMPLETE and then emptied into the volume. The next start can therefore
 * continue after an interruption at any point. Hard links become separate files. */
#include "init.h"

#include <dirent.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mount.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#define PARTIAL ".covey-partial"
#define COMPLETE ".covey-complete"

enum { OPEN_DIRECTORIES_MAX = 32, SEND_BYTES_MAX = 1 << 30 };

static const char *volume_path;
static size_t source_length; /* of the path that nftw() has been given */

static void require(bool succeeded, const char *name)
{
    if (!succeeded) {
        err(EXIT_SETUP_FAILED, "cannot fill the volume at %s: %s", volume_path, name);
    }
}

static const char *target_of(const char *source, char out[PATH_MAX])
{
    errno = ENAMETOOLONG;
    require(snprintf(out, PATH_MAX, PARTIAL "%s", source + source_length) < PATH_MAX, source);
    return out;
}

static void copy_data(const char *source, const char *target)
{
    const int from = open(source, O_RDONLY | O_CLOEXEC),
              to = open(target, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    ssize_t count;
    require(from >= 0 && to >= 0, target);
    while ((count = sendfile(to, from, NULL, SEND_BYTES_MAX)) > 0) {
    }
    require(count == 0 && close(to) == 0 && close(from) == 0, target);
}

static int create_entry(const char *source, const struct stat *file, int kind, struct FTW *place)
{
    char target[PATH_MAX], link[PATH_MAX] = "";
    require(kind != FTW_DNR && kind != FTW_NS, source + source_length);
    target_of(source, target);
    if (S_ISREG(file->st_mode)) {
        copy_data(source, target);
    } else if (S_ISLNK(file->st_mode)) {
        require(readlink(source, link, sizeof link - 1) > 0 && symlink(link, target) == 0, target);
    } else {
        require((kind == FTW_D ? mkdir(target, 0700) : mknod(target, file->st_mode, file->st_rdev)) == 0, target);
    }
    return 0;
}

/* A change of the owner drops capabilities and the set-ID bits, so it comes first. */
static void copy_attributes(const char *source, const struct stat *file, const char *target)
{
    static char names[XATTR_LIST_MAX], value[XATTR_SIZE_MAX];
    require(lchown(target, file->st_uid, file->st_gid) == 0 &&
                (S_ISLNK(file->st_mode) || chmod(target, file->st_mode) == 0),
            target);
    const ssize_t length = llistxattr(source, names, sizeof names);
    for (ssize_t at = 0; at < length; at += (ssize_t)strlen(names + at) + 1) {
        const ssize_t size = lgetxattr(source, names + at, value, sizeof value);
        if (size < 0 || lsetxattr(target, names + at, value, (size_t)size, 0) != 0) {
            warn("cannot copy the attribute %s of %s", names + at, target);
        }
    }
    require(utimensat(AT_FDCWD, target, (const struct timespec[]){file->st_atim, file->st_mtim}, AT_SYMLINK_NOFOLLOW) ==
                0,
            target);
}

static int finish_entry(const char *source, const struct stat *file, int kind, struct FTW *place)
{
    char target[PATH_MAX];
    copy_attributes(source, file, target_of(source, target));
    return 0;
}

static int remove_entry(const char *path, const struct stat *file, int kind, struct FTW *place)
{
    return remove(path);
}

static void remove_tree(const char *path)
{
    require(nftw(path, remove_entry, OPEN_DIRECTORIES_MAX, FTW_PHYS | FTW_DEPTH) == 0 || errno == ENOENT, path);
}

static bool is_dot(const char *name)
{
    return strcmp(name, ".") == 0 || strcmp(name, "..") == 0;
}

static bool is_empty(DIR *volume)
{
    for (const struct dirent *entry; (entry = readdir(volume)) != NULL;) {
        const char *name = entry->d_name;
        if (!is_dot(name) && strcmp(name, PARTIAL) != 0 && strcmp(name, "lost+found") != 0 && !is_mount_point(name)) {
            return false;
        }
    }
    return true;
}

/* A copy of the root's mount has no other mounts on it, and so shows what they cover. */
static void copy_covered_files(int volume)
{
    char real[PATH_MAX], source[PATH_MAX + 32];
    const int root = open_tree(AT_FDCWD, "/", OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    require(root >= 0 && getcwd(real, sizeof real) != NULL, "the image's files");
    source_length = (size_t)snprintf(source, sizeof source, "/proc/self/fd/%d%s", root, real);
    remove_tree(PARTIAL);
    struct stat covered;
    if (lstat(source, &covered) == 0 && S_ISDIR(covered.st_mode)) { /* the path may exist only in another disk */
        require(nftw(source, create_entry, OPEN_DIRECTORIES_MAX, FTW_PHYS) == 0 &&
                    nftw(source, finish_entry, OPEN_DIRECTORIES_MAX, FTW_PHYS | FTW_DEPTH) == 0,
                real);
        copy_attributes(source, &covered, ".");
        require(syncfs(volume) == 0 && rename(PARTIAL, COMPLETE) == 0, COMPLETE);
    }
    close(root);
}

static void publish_files(int volume)
{
    struct stat file; /* the program's user may have left a link to files that only root may move */
    DIR *complete = lstat(COMPLETE, &file) == 0 && S_ISDIR(file.st_mode) ? opendir(COMPLETE) : NULL;
    if (complete == NULL) {
        return;
    }
    for (const struct dirent *entry; (entry = readdir(complete)) != NULL;) {
        const char *name = entry->d_name;
        require(faccessat(volume, name, F_OK, AT_SYMLINK_NOFOLLOW) == 0 ||
                    renameat(dirfd(complete), name, volume, name) == 0,
                name);
    }
    closedir(complete);
    remove_tree(COMPLETE);
}

void fill_volume(const char *path)
{
    DIR *volume = opendir(path);
    volume_path = path;
    if (volume == NULL) {
        require(errno == ENOTDIR, "."); /* a single file of a volume */
        return;
    }
    require(fchdir(dirfd(volume)) == 0, ".");
    /* Another instance may be filling it. The lock of a volume that has data may belong to its program. */
    if (is_empty(volume) || access(COMPLETE, F_OK) == 0) {
        require(flock(dirfd(volume), LOCK_EX) == 0, ".");
        rewinddir(volume);
        if (is_empty(volume)) {
            copy_covered_files(dirfd(volume));
        }
        publish_files(dirfd(volume));
    }
    closedir(volume);
    require(chdir("/") == 0, "/");
}
