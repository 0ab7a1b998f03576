/* Gives restic's view of a volume the packed files in place of the real ones. The volume is read-only, so a directory
 * with such a file is covered by a stand-in that has its metadata, and a mount of each of its entries. Runs in restic's
 * root directory, in a child whose exit releases everything. See sparse_files.h. */
#include "sparse_files.h"

#include "proto/core/cleanup.h"
#include "server/helpers/common/confine.h"
#include <dirent.h>
#include <fcntl.h>
#include <linux/limits.h>
#include <linux/openat2.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/xattr.h>

enum {
    ENTRIES_MAX = 10000, /* of all stand-ins; restic reads the files of further directories with their holes */
    DIRECTORY_FLAGS = O_RDONLY | O_DIRECTORY | O_CLOEXEC,
    CLONE_FLAGS = OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE | AT_SYMLINK_NOFOLLOW,
};

static int open_directory(const char *path)
{
    return helper__open_within(AT_FDCWD, path, DIRECTORY_FLAGS, 0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
}

/* Mounts an entry of one directory as a new entry of another. */
static bool add_entry(int from, const char *name, int to, const char *new_name)
{
    struct stat st;
    AUTO(close_descriptor) int tree = open_tree(from, name, CLONE_FLAGS);
    return tree >= 0 && fstat(tree, &st) == 0 &&
           (S_ISDIR(st.st_mode) ? mkdirat(to, new_name, 0) : mknodat(to, new_name, S_IFREG, 0)) == 0 &&
           move_mount(tree, "", to, new_name, MOVE_MOUNT_F_EMPTY_PATH) == 0;
}

/* ---- one directory ---- */

struct stand_in {
    const struct restic_cover *covers; /* from the first one in this directory on */
    size_t count;
    const char *path; /* of the directory, with a leading slash */
    int real, fd;
};

/* Returns NULL unless the entry is still the file that was packed, and its new name is free. */
static const struct restic_cover *find_cover(const struct stand_in *in, const char *name, const char *packed_name)
{
    const size_t length = strlen(in->path);
    struct stat st;
    for (const struct restic_cover *cover = in->covers; cover < in->covers + in->count; cover++) {
        if (str_prefix(cover->target, in->path) && cover->target[length] == '/' &&
            str_eq(cover->target + length + 1, name)) {
            const bool is_same = fstatat(in->real, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode) &&
                                 st.st_ino == cover->inode;
            return is_same && fstatat(in->real, packed_name, &st, AT_SYMLINK_NOFOLLOW) < 0 && errno == ENOENT ? cover
                                                                                                              : NULL;
        }
    }
    return NULL;
}

static bool show_entry(const struct stand_in *in, const char *name)
{
    AUTO(free_memory) char *packed_name = xasprintf("%s" SPARSE_SUFFIX, name);
    const struct restic_cover *cover = find_cover(in, name, packed_name);
    return cover != NULL ? add_entry(AT_FDCWD, cover->source + 1, in->fd, packed_name)
                         : add_entry(in->real, name, in->fd, name);
}

static int is_child(const struct dirent *entry)
{
    return !str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..");
}

static bool show_entries(const struct stand_in *in, int *entries_left)
{
    struct dirent **names = NULL;
    const int count = scandirat(in->real, ".", &names, is_child, NULL);
    bool shown = count >= 0 && count <= *entries_left;
    *entries_left -= shown ? count : 0;
    for (int i = 0; i < count; i++) {
        shown = shown && show_entry(in, names[i]->d_name);
        free(names[i]);
    }
    free(names);
    return shown;
}

static bool copy_metadata(int from, int to)
{
    static char names[XATTR_LIST_MAX], value[XATTR_SIZE_MAX];
    struct stat st;
    const ssize_t length = flistxattr(from, names, sizeof names);
    bool copied = (length >= 0 || errno == ENOTSUP) && fstat(from, &st) == 0 && fchown(to, st.st_uid, st.st_gid) == 0;
    for (ssize_t at = 0; copied && at < length; at += (ssize_t)strlen(names + at) + 1) {
        const ssize_t size = fgetxattr(from, names + at, value, sizeof value);
        copied = size >= 0 && fsetxattr(to, names + at, value, (size_t)size, 0) == 0;
    }
    return copied && fchmod(to, st.st_mode) == 0 && futimens(to, (struct timespec[]){st.st_atim, st.st_mtim}) == 0;
}

/* Only the last step changes what restic sees. */
static bool cover_directory(struct stand_in in, const char *scratch, int *entries_left)
{
    AUTO(close_descriptor) int real = open_directory(in.path + 1);
    AUTO(close_descriptor) int fd = real >= 0 && mkdir(scratch, 0700) == 0 ? open_directory(scratch) : -1;
    in.real = real;
    in.fd = fd;
    if (fd < 0 || !show_entries(&in, entries_left) || !copy_metadata(real, fd)) {
        return false;
    }
    AUTO(close_descriptor) int tree = open_tree(AT_FDCWD, scratch, CLONE_FLAGS);
    return tree >= 0 && move_mount(tree, "", real, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) == 0;
}

void sparse__mount_covers(const struct restic_cover *covers, size_t count)
{
    json_t *done = json_object();
    int entries_left = ENTRIES_MAX;
    for (size_t i = 0; i < count; i++) {
        const char *target = covers[i].target;
        AUTO(free_memory) char *path = xasprintf("%.*s", (int)(strrchr(target, '/') - target), target);
        AUTO(free_memory) char *scratch = xasprintf("stand-in-%zu", i);
        if (json_object_get(done, path) == NULL) {
            json_object_set_new_nocheck(done, path, json_true());
            /* After a failure, restic reads the real directory, which only takes longer. */
            (void)cover_directory((struct stand_in){covers + i, count - i, path}, scratch, &entries_left);
        }
    }
    json_decref(done);
}
