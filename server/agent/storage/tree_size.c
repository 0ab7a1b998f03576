/* See tree_size.h. Only the directory that is being read is open. The way back is "..", or else the names from the top.
 */
#include "tree_size.h"

#include "proto/core/core.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { BATCH_BYTES = 4096, DIRECTORY_FLAGS = O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOATIME };

struct level {
    char *name; /* the whole path for the first level */
    ino_t inode;
    off_t position; /* of the next batch of entries */
    bool is_read;
    struct buf children; /* the subdirectories in the last batch, each with its NUL */
    size_t next_child;
};

struct tree_size {
    char *path;
    struct level *levels;
    size_t depth, capacity;
    int fd; /* of the last level, during a step */
    int64_t bytes;
    bool begun, failed;
    int64_t (*count)(void *ud, const struct tree_file *file); /* optional, instead of all blocks */
    void *ud;
    struct buf relative; /* with `count`: the path of the last level */
};

struct tree_size *tree_size__create(const char *path)
{
    struct tree_size *tree = xcalloc(1, sizeof *tree);
    tree->path = xstrdup(path);
    tree->fd = -1;
    return tree;
}

static void shorten(struct tree_size *tree, size_t depth)
{
    while (tree->depth > depth) {
        struct level *level = &tree->levels[--tree->depth];
        free(level->name);
        buf_free(&level->children);
    }
}

void tree_size__destroy(struct tree_size *tree)
{
    if (tree != NULL) {
        shorten(tree, 0);
        free(tree->levels);
        free(tree->path);
        buf_free(&tree->relative);
        free(tree);
    }
}

static void replace_fd(struct tree_size *tree, int fd)
{
    if (tree->fd >= 0) {
        close(tree->fd);
    }
    tree->fd = fd;
}

/* Opens a directory in the current one, or the top if none is open. Returns -1 if it is gone, or is no longer a
 * directory of this tree. */
static int open_directory(struct tree_size *tree, const char *name, struct stat *info)
{
    const bool is_top = tree->fd < 0;
    const struct open_how how = {.flags = DIRECTORY_FLAGS, .resolve = RESOLVE_NO_XDEV | RESOLVE_NO_SYMLINKS};
    const int fd =
        is_top ? open(name, DIRECTORY_FLAGS | O_NOFOLLOW) : (int)syscall(SYS_openat2, tree->fd, name, &how, sizeof how);
    if (fd >= 0 && fstat(fd, info) == 0) {
        return fd;
    }
    if (is_top || (errno != ENOENT && errno != ENOTDIR && errno != ELOOP && errno != EXDEV)) {
        tree->failed = true;
    }
    if (fd >= 0) {
        close(fd);
    }
    return -1;
}

static void enter(struct tree_size *tree, const char *name)
{
    struct stat info;
    const int fd = open_directory(tree, name, &info);
    if (fd < 0) {
        return;
    }
    replace_fd(tree, fd);
    if (tree->depth == TREE_DEPTH_MAX) {
        tree->failed = true;
        return;
    }
    if (tree->depth == tree->capacity) {
        tree->capacity = 2 * tree->capacity + 1;
        tree->levels = xrealloc(tree->levels, tree->capacity * sizeof *tree->levels);
    }
    tree->levels[tree->depth++] = (struct level){.name = xstrdup(name), .inode = info.st_ino};
    tree->bytes += tree->count == NULL ? info.st_blocks * S_BLKSIZE : 0;
}

/* Returns false if the name leads to another directory than before. */
static bool return_to(struct tree_size *tree, const char *name, const struct level *level)
{
    struct stat info;
    const int fd = open_directory(tree, name, &info);
    if (fd >= 0 && info.st_ino == level->inode) {
        replace_fd(tree, fd);
        return true;
    }
    if (fd >= 0) {
        close(fd);
    }
    return false;
}

/* Gives up the rest of the directories that have been moved or removed. */
static void reopen(struct tree_size *tree)
{
    size_t depth = 0;
    replace_fd(tree, -1);
    while (depth < tree->depth && return_to(tree, tree->levels[depth].name, &tree->levels[depth])) {
        depth++;
    }
    tree->failed = tree->failed || depth == 0;
    shorten(tree, depth);
}

static void leave(struct tree_size *tree)
{
    shorten(tree, tree->depth - 1);
    if (tree->depth > 0 && !return_to(tree, "..", &tree->levels[tree->depth - 1])) {
        reopen(tree);
    }
}

static void add_entry(struct tree_size *tree, struct level *level, const struct dirent64 *entry)
{
    struct statx info = {.stx_mode = S_IFDIR};
    if (entry->d_type != DT_DIR &&
        statx(tree->fd, entry->d_name, AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT | AT_STATX_DONT_SYNC,
              STATX_TYPE | STATX_NLINK | STATX_BLOCKS | STATX_SIZE | STATX_MTIME, &info) != 0) {
        tree->failed = tree->failed || errno != ENOENT;
    } else if (S_ISDIR(info.stx_mode)) {
        buf_add(&level->children, entry->d_name, strlen(entry->d_name) + 1);
    } else if ((info.stx_attributes & STATX_ATTR_MOUNT_ROOT) == 0) {
        const struct tree_file file = {tree->fd, tree->relative.data, entry->d_name, &info};
        tree->bytes += tree->count != NULL
                           ? tree->count(tree->ud, &file)
                           : (int64_t)info.stx_blocks * S_BLKSIZE / (info.stx_nlink > 1 ? info.stx_nlink : 1);
    }
}

static void note_path(struct tree_size *tree)
{
    tree->relative.len = 0;
    buf_puts(&tree->relative, ".");
    for (size_t i = 1; i < tree->depth; i++) {
        buf_printf(&tree->relative, "/%s", tree->levels[i].name);
    }
}

static void read_batch(struct tree_size *tree, struct level *level)
{
    alignas(struct dirent64) char batch[BATCH_BYTES];
    const ssize_t length =
        lseek(tree->fd, level->position, SEEK_SET) < 0 ? -1 : getdents64(tree->fd, batch, sizeof batch);
    level->children.len = level->next_child = 0;
    level->is_read = length <= 0;
    if (length < 0 && errno != ENOENT) {
        tree->failed = true;
    }
    if (length > 0 && tree->count != NULL) {
        note_path(tree);
    }
    for (ssize_t at = 0; at < length;) {
        const struct dirent64 *entry = (const struct dirent64 *)(void *)(batch + at);
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
            add_entry(tree, level, entry);
        }
        level->position = entry->d_off;
        at += entry->d_reclen;
    }
}

static void advance(struct tree_size *tree)
{
    struct level *level = &tree->levels[tree->depth - 1];
    if (level->next_child < level->children.len) {
        const char *name = level->children.data + level->next_child;
        level->next_child += strlen(name) + 1;
        enter(tree, name);
    } else if (level->is_read) {
        leave(tree);
    } else {
        read_batch(tree, level);
    }
}

static bool is_done(const struct tree_size *tree)
{
    return tree->failed || tree->depth == 0;
}

bool tree_size__step(struct tree_size *tree, int64_t ms, int64_t *bytes)
{
    if (tree->begun) {
        reopen(tree);
    } else {
        tree->begun = true;
        enter(tree, tree->path);
    }
    const int64_t until_ms = time_mono_ms() + ms;
    for (bool has_time = true; has_time && !is_done(tree); has_time = time_mono_ms() < until_ms) {
        advance(tree);
    }
    replace_fd(tree, -1);
    *bytes = tree->failed ? -1 : tree->bytes;
    return is_done(tree);
}

int64_t tree_size__sum(const char *path, int64_t ms, int64_t (*count)(void *ud, const struct tree_file *file), void *ud)
{
    struct tree_size *tree = tree_size__create(path);
    int64_t unused = 0;
    tree->count = count;
    tree->ud = ud;
    (void)tree_size__step(tree, ms, &unused); /* a part of the sum will do */
    const int64_t bytes = tree->bytes;
    tree_size__destroy(tree);
    return bytes;
}
