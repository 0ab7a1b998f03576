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
    /* Of all stand-ins. A namespace can have 100,000 mounts. restic reads the holes in further directories. */
    ENTRIES_MAX = 80000,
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

struct covering {
    const struct restic_cover *covers;
    size_t count;
    json_t *left_out; /* as keys: the sources of which only some names could be covered */
    unsigned scratch_count;

    /* The current attempt. */
    int entries_left;
    json_t *covered; /* the directories, in the order of their mounts */
    nlink_t *links;  /* for each cover that is mounted: the number of names that its file has; otherwise 0 */
};

struct stand_in {
    struct covering *all;
    size_t first;     /* the first cover in this directory */
    const char *path; /* of the directory, with a leading slash */
    int real, fd;
};

static bool is_in_directory(const struct restic_cover *cover, const char *path)
{
    return str_prefix(cover->target, path) && strrchr(cover->target, '/') == cover->target + strlen(path);
}

/* Returns NULL unless the entry is still the file that was packed, and its new name is free. */
static const struct restic_cover *find_cover(const struct stand_in *in, const char *name, const char *packed_name,
                                             struct stat *st)
{
    const struct covering *all = in->all;
    struct stat other;
    for (const struct restic_cover *cover = all->covers + in->first; cover < all->covers + all->count; cover++) {
        if (is_in_directory(cover, in->path) && str_eq(strrchr(cover->target, '/') + 1, name)) {
            const bool fits = json_object_get(all->left_out, cover->source) == NULL &&
                              fstatat(in->real, name, st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st->st_mode) &&
                              st->st_ino == cover->inode &&
                              fstatat(in->real, packed_name, &other, AT_SYMLINK_NOFOLLOW) < 0 && errno == ENOENT;
            return fits ? cover : NULL;
        }
    }
    return NULL;
}

static bool show_entry(const struct stand_in *in, const char *name)
{
    AUTO(free_memory) char *packed_name = xasprintf("%s" SPARSE_SUFFIX, name);
    struct stat st = {0};
    const struct restic_cover *cover = find_cover(in, name, packed_name, &st);
    if (cover == NULL) {
        return add_entry(in->real, name, in->fd, name);
    }
    in->all->links[cover - in->all->covers] = st.st_nlink;
    return add_entry(AT_FDCWD, cover->source + 1, in->fd, packed_name);
}

static int is_child(const struct dirent *entry)
{
    return !str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..");
}

static bool show_entries(const struct stand_in *in)
{
    struct dirent **names = NULL;
    const int count = scandirat(in->real, ".", &names, is_child, NULL);
    bool shown = count >= 0 && count <= in->all->entries_left;
    in->all->entries_left -= shown ? count : 0;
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

/* Returns a new directory outside the volumes, or NULL. The caller frees it. */
static char *create_scratch(struct covering *all)
{
    char *path = xasprintf("stand-in-%u", all->scratch_count++);
    if (mkdir(path, 0700) < 0) {
        free(path);
        return NULL;
    }
    return path;
}

/* The stand-in is a mount of its own, which moves with its entries. Only that last step changes what restic sees. */
static bool cover_directory(struct stand_in in)
{
    AUTO(close_descriptor) int real = open_directory(in.path + 1);
    AUTO(free_memory) char *scratch = real >= 0 ? create_scratch(in.all) : NULL;
    if (scratch == NULL || mount(scratch, scratch, NULL, MS_BIND, NULL) < 0) {
        return false;
    }
    AUTO(close_descriptor) int fd = open_directory(scratch);
    in.real = real;
    in.fd = fd;
    if (fd >= 0 && show_entries(&in) && copy_metadata(real, fd) &&
        move_mount(fd, "", real, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) == 0) {
        return true;
    }
    (void)umount2(scratch, MNT_DETACH); /* otherwise fewer mounts are left for other directories */
    return false;
}

/* ---- all directories ---- */

/* After a failure, restic reads the real directory, which only takes longer. */
static void try_directory(struct covering *all, size_t first, const char *path)
{
    if (cover_directory((struct stand_in){all, first, path})) {
        json_array_append_new(all->covered, json_string_nocheck(path));
        return;
    }
    for (size_t i = first; i < all->count; i++) {
        if (is_in_directory(&all->covers[i], path)) {
            all->links[i] = 0;
        }
    }
}

static void cover_directories(struct covering *all)
{
    json_t *done = json_object();
    all->entries_left = ENTRIES_MAX;
    json_array_clear(all->covered);
    memset(all->links, 0, all->count * sizeof *all->links);
    for (size_t i = 0; i < all->count; i++) {
        const char *target = all->covers[i].target;
        AUTO(free_memory) char *path = xasprintf("%.*s", (int)(strrchr(target, '/') - target), target);
        if (json_object_get(done, path) == NULL) {
            json_object_set_new_nocheck(done, path, json_true());
            try_directory(all, i, path);
        }
    }
    json_decref(done);
}

/* The real names of a file and its packed ones would be restored as two files. Returns whether there are such files. */
static bool leave_out_divided_files(struct covering *all)
{
    json_t *names = json_object();
    const size_t before = json_object_size(all->left_out);
    for (size_t i = 0; i < all->count; i++) {
        const char *source = all->covers[i].source;
        json_object_set_new(names, source, json_integer(helper__number(names, source, 0) + (all->links[i] > 0)));
    }
    for (size_t i = 0; i < all->count; i++) {
        if (all->links[i] > (nlink_t)helper__number(names, all->covers[i].source, 0)) {
            json_object_set_new(all->left_out, all->covers[i].source, json_true());
        }
    }
    json_decref(names);
    return json_object_size(all->left_out) > before;
}

/* umount2() would follow the links of a volume that is in use. */
static int uncover_directories(struct covering *all, struct error *err)
{
    for (size_t i = json_array_size(all->covered); i-- > 0;) {
        const char *path = json_string_value(json_array_get(all->covered, i));
        AUTO(close_descriptor) const int fd = open_directory(path + 1);
        AUTO(free_memory) char *scratch = fd >= 0 ? create_scratch(all) : NULL;
        if (scratch == NULL || move_mount(fd, "", AT_FDCWD, scratch, MOVE_MOUNT_F_EMPTY_PATH) < 0 ||
            umount2(scratch, MNT_DETACH) < 0) {
            return error_errno(err, errno, "Failed to unmount the view of a directory with sparse files");
        }
    }
    return STATUS_OK;
}

int sparse__mount_covers(const struct restic_cover *covers, size_t count, struct error *err)
{
    struct covering all = {.covers = covers,
                           .count = count,
                           .left_out = json_object(),
                           .covered = json_array(),
                           .links = xcalloc(count + 1, sizeof *all.links)};
    int status = STATUS_OK;
    do {
        cover_directories(&all);
    } while (leave_out_divided_files(&all) && (status = uncover_directories(&all, err)) == STATUS_OK);
    json_decref(all.left_out);
    json_decref(all.covered);
    free(all.links);
    return status;
}
