/* See tree_update.h. Files and directories are opened with O_NOATIME, because a new access time would be a change. */
#include "tree_update.h"

#include "server/helpers/archive/changes/changes.h"
#include "server/model/storage/file_flags.h"
#include <dirent.h>
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/posix_acl.h>
#include <linux/posix_acl_xattr.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uthash.h>

enum {
    OPEN_FLAGS = O_NOFOLLOW | O_NOATIME | O_CLOEXEC,
    GROUP_SHIFT = 3, /* of the group's bits in a mode */
};

struct known_path { /* a file of the archive, or a directory that leads to one */
    const char *path;
    bool is_directory;
    struct file_metadata *metadata; /* of a directory that has its own entry */
    UT_hash_handle hh;
};

struct kept_inode { /* an old file with several names, one of which the archive has claimed */
    ino_t number;
    UT_hash_handle hh;
};

struct tree_update {
    bool btrfs;
    struct known_path *paths;
    struct kept_inode *inodes;
    int64_t unchecked;
    struct arena arena;
    struct arena scratch; /* for one file */
};

static int update_failed(const char *path, struct error *err)
{
    return error_errno(err, errno, "Failed to update \"%.200s\"", path);
}

static int refuse_entry(const char *path, struct error *err)
{
    return error_set(err, STATUS_UNIMPLEMENTED, "The entry \"%.200s\" conflicts with another one", path);
}

/* ---- metadata ---- */

static void add_attribute(struct file_metadata *to, const char *name, const void *value, size_t size,
                          struct arena *arena)
{
    to->attributes = arena_grow(arena, to->attributes, to->attribute_count, sizeof *to->attributes);
    to->attributes[to->attribute_count++] =
        (struct file_attribute){arena_strdup(arena, name), size > 0 ? arena_memdup(arena, value, size) : "", size};
}

static uint16_t kernel_tag(int tag)
{
    switch (tag) {
    case ARCHIVE_ENTRY_ACL_USER_OBJ:
        return ACL_USER_OBJ;
    case ARCHIVE_ENTRY_ACL_USER:
        return ACL_USER;
    case ARCHIVE_ENTRY_ACL_GROUP_OBJ:
        return ACL_GROUP_OBJ;
    case ARCHIVE_ENTRY_ACL_GROUP:
        return ACL_GROUP;
    case ARCHIVE_ENTRY_ACL_MASK:
        return ACL_MASK;
    default:
        return ACL_OTHER;
    }
}

static int compare_acl_entries(const void *a, const void *b)
{
    const struct posix_acl_xattr_entry *x = a, *y = b;
    const uint64_t left = (uint64_t)le16toh(x->e_tag) << 32 | le32toh(x->e_id);
    const uint64_t right = (uint64_t)le16toh(y->e_tag) << 32 | le32toh(y->e_id);
    return (left > right) - (left < right);
}

/* Adds the entry's ACL of this type in the kernel's format. With an access ACL, the mode's group bits are its mask. */
static void add_acl(struct file_metadata *to, struct archive_entry *entry, int wanted, struct arena *arena)
{
    const int total = archive_entry_acl_reset(entry, wanted);
    if (total <= 0) {
        return;
    }
    const bool is_access = wanted == ARCHIVE_ENTRY_ACL_TYPE_ACCESS;
    struct posix_acl_xattr_entry *items = NULL;
    struct posix_acl_xattr_header *acl = arena_alloc(arena, sizeof *acl + (size_t)total * sizeof *items);
    const char *name = NULL;
    int count = 0, type = 0, permissions = 0, tag = 0, id = 0;
    acl->a_version = htole32(POSIX_ACL_XATTR_VERSION);
    items = (struct posix_acl_xattr_entry *)(acl + 1);
    while (count < total &&
           archive_entry_acl_next(entry, wanted, &type, &permissions, &tag, &id, &name) == ARCHIVE_OK) {
        const bool has_id = tag == ARCHIVE_ENTRY_ACL_USER || tag == ARCHIVE_ENTRY_ACL_GROUP;
        items[count++] = (struct posix_acl_xattr_entry){htole16(kernel_tag(tag)), htole16((uint16_t)permissions),
                                                        htole32(has_id ? (uint32_t)id : UINT32_MAX)};
        if (is_access && tag == ARCHIVE_ENTRY_ACL_MASK) {
            to->mode = (to->mode & ~(mode_t)S_IRWXG) | ((mode_t)permissions << GROUP_SHIFT & S_IRWXG);
        }
    }
    qsort(items, (size_t)count, sizeof *items, compare_acl_entries);
    add_attribute(to, is_access ? "system.posix_acl_access" : "system.posix_acl_default", acl,
                  sizeof *acl + (size_t)count * sizeof *items, arena);
}

static struct file_metadata *metadata_of(struct archive_entry *entry, struct arena *arena)
{
    struct file_metadata *out = arena_alloc(arena, sizeof *out);
    const struct timespec modified = {archive_entry_mtime(entry), archive_entry_mtime_nsec(entry)};
    const struct timespec accessed = {archive_entry_atime(entry), archive_entry_atime_nsec(entry)};
    unsigned long flags = 0, cleared = 0;
    const char *name = NULL;
    const void *value = NULL;
    size_t size = 0;
    archive_entry_fflags(entry, &flags, &cleared);
    *out = (struct file_metadata){.mode = archive_entry_mode(entry),
                                  .uid = (uid_t)archive_entry_uid(entry),
                                  .gid = (gid_t)archive_entry_gid(entry),
                                  .flags = (unsigned)flags & FILE_FLAGS_KEPT & ~(unsigned)FILE_FLAGS_LOCKS,
                                  .times = {archive_entry_atime_is_set(entry) ? accessed : modified, modified}};
    archive_entry_xattr_reset(entry);
    while (archive_entry_xattr_next(entry, &name, &value, &size) == ARCHIVE_OK) {
        if (!str_prefix(name, "system.posix_acl_")) { /* these have the IDs of the backup's host */
            add_attribute(out, name, value, size, arena);
        }
    }
    add_acl(out, entry, ARCHIVE_ENTRY_ACL_TYPE_ACCESS, arena);
    add_acl(out, entry, ARCHIVE_ENTRY_ACL_TYPE_DEFAULT, arena);
    return out;
}

static int apply_metadata(struct tree_update *update, int fd, const char *path, const struct file_metadata *metadata,
                          struct error *err)
{
    return metadata__apply((struct metadata_target){{fd, path}, path, update->btrfs, true}, metadata, &update->scratch,
                           err);
}

/* ---- paths ---- */

static struct known_path *find_path(const struct tree_update *update, const char *path, size_t length)
{
    struct known_path *found = NULL;
    HASH_FIND(hh, update->paths, path, length, found);
    return found;
}

static struct known_path *add_path(struct tree_update *update, const char *path, size_t length, bool is_directory)
{
    struct known_path *known = arena_alloc(&update->arena, sizeof *known);
    known->path = arena_strndup(&update->arena, path, length);
    known->is_directory = is_directory;
    HASH_ADD_KEYPTR(hh, update->paths, known->path, length, known);
    return known;
}

/* Makes the first `length` bytes of the path a directory. Its parent is one already. */
static int use_directory(struct tree_update *update, const char *path, size_t length, struct known_path **out,
                         struct error *err)
{
    struct stat st;
    *out = find_path(update, path, length);
    if (*out != NULL) {
        return (*out)->is_directory ? STATUS_OK : refuse_entry(path, err);
    }
    *out = add_path(update, path, length, true);
    const char *own = (*out)->path;
    if (lstat(own, &st) == 0 && S_ISDIR(st.st_mode)) {
        return STATUS_OK;
    }
    return (unlink(own) == 0 || errno == ENOENT) && mkdir(own, 0755) == 0 ? STATUS_OK : update_failed(own, err);
}

static int use_parents(struct tree_update *update, const char *path, struct error *err)
{
    const char *last = strrchr(path, '/');
    struct known_path *parent = last != NULL ? find_path(update, path, (size_t)(last - path)) : NULL;
    if (parent != NULL && parent->is_directory) {
        return STATUS_OK;
    }
    for (const char *slash = strchr(path, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        if (use_directory(update, path, (size_t)(slash - path), &parent, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- files other than directories; `old` has the mode 0 if the path does not exist ---- */

static int remove_old(const char *path, const struct stat *old, struct error *err)
{
    if (S_ISDIR(old->st_mode)) {
        return dir_remove_all(path, err);
    }
    return old->st_mode == 0 || unlink(path) == 0 ? STATUS_OK : update_failed(path, err);
}

/* Two names that were one file may be two files now. The first keeps the inode. */
static bool claim_inode(struct tree_update *update, const struct stat *old)
{
    struct kept_inode *kept = NULL;
    if (old->st_nlink == 1) {
        return true;
    }
    HASH_FIND_BYHASHVALUE(hh, update->inodes, &old->st_ino, sizeof old->st_ino, (unsigned)old->st_ino, kept);
    if (kept != NULL) {
        return false;
    }
    kept = arena_alloc(&update->arena, sizeof *kept);
    kept->number = old->st_ino;
    HASH_ADD_BYHASHVALUE(hh, update->inodes, number, sizeof kept->number, (unsigned)kept->number, kept);
    return true;
}

static int update_link(const struct tree_update *update, const char *path, const char *target, const struct stat *old,
                       struct error *err)
{
    const struct known_path *first = find_path(update, target, strlen(target));
    struct stat st;
    if (first == NULL || first->is_directory || str_eq(path, target) || lstat(target, &st) < 0) {
        return refuse_entry(path, err);
    }
    if (old->st_mode != 0 && old->st_dev == st.st_dev && old->st_ino == st.st_ino) {
        return STATUS_OK;
    }
    if (remove_old(path, old, err) != STATUS_OK) {
        return (int)err->code;
    }
    return linkat(AT_FDCWD, target, AT_FDCWD, path, 0) == 0 ? STATUS_OK : update_failed(path, err);
}

static int update_regular(struct tree_update *update, struct archive *in, struct archive_entry *entry,
                          const struct stat *old, struct error *err)
{
    const char *path = archive_entry_pathname(entry);
    const bool keeps = S_ISREG(old->st_mode) && claim_inode(update, old);
    if (!keeps && remove_old(path, old, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int fd = open(path, O_RDWR | OPEN_FLAGS | (keeps ? 0 : O_CREAT | O_EXCL), 0600);
    if (fd < 0) {
        return update_failed(path, err);
    }
    int status = file_update_content(fd, in, entry, &update->unchecked, err);
    if (status == STATUS_OK) {
        status = apply_metadata(update, fd, path, metadata_of(entry, &update->scratch), err);
    }
    return close(fd) == 0 || status != STATUS_OK ? status : update_failed(path, err);
}

static bool is_same_special(struct archive_entry *entry, const struct stat *old)
{
    char target[PATH_MAX + 1] = "";
    if ((old->st_mode & S_IFMT) != archive_entry_filetype(entry)) {
        return false;
    }
    if (!S_ISLNK(old->st_mode)) {
        return old->st_rdev == archive_entry_rdev(entry);
    }
    return readlink(archive_entry_pathname(entry), target, PATH_MAX) > 0 &&
           str_eq(target, archive_entry_symlink(entry));
}

static int update_special(struct tree_update *update, struct archive_entry *entry, const struct stat *old,
                          struct error *err)
{
    const char *path = archive_entry_pathname(entry), *target = archive_entry_symlink(entry);
    const mode_t type = archive_entry_filetype(entry);
    if (!is_same_special(entry, old) || !claim_inode(update, old)) {
        if (remove_old(path, old, err) != STATUS_OK) {
            return (int)err->code;
        }
        if ((S_ISLNK(type) ? symlink(target != NULL ? target : "", path)
                           : mknod(path, type, archive_entry_rdev(entry))) < 0) {
            return update_failed(path, err);
        }
    }
    return apply_metadata(update, -1, path, metadata_of(entry, &update->scratch), err);
}

int tree_update_entry(struct tree_update *update, struct archive *in, struct archive_entry *entry, struct error *err)
{
    const char *path = archive_entry_pathname(entry), *target = archive_entry_hardlink(entry);
    struct known_path *known = NULL;
    struct stat old = {0};
    arena_clear(&update->scratch);
    if (use_parents(update, path, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (target == NULL && archive_entry_filetype(entry) == AE_IFDIR) {
        const int status = use_directory(update, path, strlen(path), &known, err);
        known->metadata = metadata_of(entry, &update->arena);
        return status;
    }
    if (find_path(update, path, strlen(path)) != NULL) {
        return refuse_entry(path, err);
    }
    add_path(update, path, strlen(path), false);
    if (lstat(path, &old) < 0 && errno != ENOENT) {
        return update_failed(path, err);
    }
    if (target != NULL) {
        return update_link(update, path, target, &old, err);
    }
    return archive_entry_filetype(entry) == AE_IFREG ? update_regular(update, in, entry, &old, err)
                                                     : update_special(update, entry, &old, err);
}

/* ---- the end ---- */

/* `prefix` is "" for the volume's top directory, and otherwise ends with a slash. */
static int remove_unknown(struct tree_update *update, DIR *directory, const char *prefix, struct error *err)
{
    for (;;) {
        errno = 0;
        const struct dirent *child = readdir(directory);
        if (child == NULL) {
            return errno == 0 ? STATUS_OK : update_failed(prefix, err);
        }
        const char *name = child->d_name, *path = arena_printf(&update->scratch, "%s%s", prefix, name);
        if (!str_eq(name, ".") && !str_eq(name, "..") && (*prefix != '\0' || !helper__is_host_file(name)) &&
            find_path(update, path, strlen(path)) == NULL && dir_remove_all(path, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

static int finish_directory(struct tree_update *update, const char *path, const struct file_metadata *metadata,
                            struct error *err)
{
    const int fd = open(*path != '\0' ? path : "/", O_RDONLY | O_DIRECTORY | OPEN_FLAGS);
    if (fd < 0) {
        return update_failed(path, err);
    }
    DIR *directory = fdopendir(fd);
    if (directory == NULL) {
        core_oom();
    }
    arena_clear(&update->scratch);
    int status =
        remove_unknown(update, directory, *path != '\0' ? arena_printf(&update->scratch, "%s/", path) : "", err);
    if (status == STATUS_OK && metadata != NULL) {
        status = apply_metadata(update, fd, path, metadata, err);
    }
    closedir(directory);
    return status;
}

int tree_update_finish(struct tree_update *update, struct error *err)
{
    for (const struct known_path *known = update->paths; known != NULL; known = known->hh.next) {
        if (known->is_directory && finish_directory(update, known->path, known->metadata, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return finish_directory(update, "", NULL, err);
}

struct tree_update *tree_update_new(bool btrfs)
{
    struct tree_update *update = xcalloc(1, sizeof *update);
    update->btrfs = btrfs;
    arena_init(&update->arena);
    arena_init(&update->scratch);
    return update;
}

void tree_update_free(struct tree_update *update)
{
    if (update != NULL) {
        HASH_CLEAR(hh, update->paths);
        HASH_CLEAR(hh, update->inodes);
        arena_clear(&update->arena);
        arena_clear(&update->scratch);
        free(update);
    }
}
