/* See layers.h. */
#include "layers.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include <uthash.h>

#define WHITEOUT ".wh."
#define OPAQUE ".wh..wh..opq"
#define FREE_BYTES_MIN (INT64_C(128) << 20) /* kept free, because the database may be on the same disk */

enum {
    ENTRIES_MAX = 2 << 20,
    LINKS_MAX = 40, /* in one path, as in the kernel */
    PATH_BYTES_MAX = HELPER_PATH_BYTES_MAX - 16,
    BLOCK_BYTES = 256 << 10,
    CHECK_BYTES = 8 << 20, /* written between two checks of the disk */
};

/* Hard links share one. */
struct file {
    mode_t mode;
    dev_t device;
    int64_t uid, gid, mtime_s;
    int64_t size, offset; /* in the spool */
    const char *target;   /* of a symbolic link */
    const char *written;  /* its first path in the output */
    struct archive_entry *attributes;
    struct file *next_with_attributes;
};

struct node {
    const char *name;
    struct node *parent, *children;
    struct file *file;
    size_t path_bytes;
    unsigned layer; /* the last one that has this entry, or one below it */
    UT_hash_handle hh;
};

struct layer_tree {
    struct arena arena;
    struct node root;
    struct file *with_attributes;
    unsigned layer;
    int spool;
    int64_t entries, bytes, bytes_max, unchecked;
    char block[BLOCK_BYTES];
};

/* ---- nodes ---- */

static struct file *implied_directory(struct layer_tree *tree)
{
    return arena_memdup(&tree->arena, &(struct file){.mode = S_IFDIR | 0755}, sizeof(struct file));
}

struct layer_tree *layer_tree_create(int spool, int64_t bytes_max)
{
    struct layer_tree *tree = xcalloc(1, sizeof *tree);
    arena_init(&tree->arena);
    tree->root = (struct node){.name = "rootfs", .file = implied_directory(tree)};
    tree->spool = spool;
    tree->bytes_max = bytes_max;
    return tree;
}

// NOLINTNEXTLINE(misc-no-recursion): PATH_BYTES_MAX limits the depth
static void remove_children(struct node *node)
{
    for (struct node *child = node->children; child != NULL; child = child->hh.next) {
        remove_children(child);
    }
    HASH_CLEAR(hh, node->children);
}

void layer_tree_destroy(struct layer_tree *tree)
{
    remove_children(&tree->root);
    for (const struct file *file = tree->with_attributes; file != NULL; file = file->next_with_attributes) {
        archive_entry_free(file->attributes);
    }
    arena_clear(&tree->arena);
    free(tree);
}

static struct node *find_child(const struct node *directory, const char *name, size_t length)
{
    struct node *child = NULL;
    HASH_FIND(hh, directory->children, name, length, child);
    return child;
}

/* The new node is a directory. Returns NULL with an error. */
static struct node *add_child(struct layer_tree *tree, struct node *directory, const char *name, size_t length,
                              struct error *err)
{
    if (directory->path_bytes + length + 1 > PATH_BYTES_MAX || ++tree->entries > ENTRIES_MAX) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The image has more than %d files, or a path of more than %d bytes",
                  ENTRIES_MAX, PATH_BYTES_MAX);
        return NULL;
    }
    struct node *child = arena_alloc(&tree->arena, sizeof *child);
    *child = (struct node){.name = arena_strndup(&tree->arena, name, length),
                           .parent = directory,
                           .file = implied_directory(tree),
                           .path_bytes = directory->path_bytes + length + 1};
    HASH_ADD_KEYPTR(hh, directory->children, child->name, length, child);
    return child;
}

/* Follows a path and all its symbolic links. Returns NULL if it leads nowhere, or above the root. */
// NOLINTNEXTLINE(misc-no-recursion): LINKS_MAX limits the depth
static struct node *resolve(struct layer_tree *tree, struct node *from, const char *path, unsigned *links)
{
    struct node *node = *path == '/' ? &tree->root : from;
    for (path += strspn(path, "/"); *path != '\0' && node != NULL; path += strspn(path, "/")) {
        const size_t length = strcspn(path, "/");
        if (length == 2 && str_prefix(path, "..")) {
            node = node->parent;
        } else if (length != 1 || *path != '.') {
            node = find_child(node, path, length);
        }
        if (node != NULL && S_ISLNK(node->file->mode)) {
            node = ++*links <= LINKS_MAX ? resolve(tree, node->parent, node->file->target, links) : NULL;
        }
        path += length;
    }
    return node;
}

static struct node *find_path(struct layer_tree *tree, const char *path)
{
    unsigned links = 0;
    return resolve(tree, &tree->root, path, &links);
}

/* Finds the entry at a clean path, without following its last component. */
static struct node *find_entry(struct layer_tree *tree, char *path)
{
    char *slash = strrchr(path, '/');
    if (slash == NULL) {
        return find_child(&tree->root, path, strlen(path));
    }
    *slash = '\0';
    const struct node *directory = find_path(tree, path);
    *slash = '/';
    return directory != NULL ? find_child(directory, slash + 1, strlen(slash + 1)) : NULL;
}

/* Finds or creates the directory of a clean path, and sets *name to the last component. Layers are made on top of
 * links such as lib -> usr/lib, so a lower layer's link to a directory of the image is followed. Any other link in the
 * path is an attempt to write elsewhere. Returns NULL with an error. */
static struct node *make_parent(struct layer_tree *tree, const char *path, const char **name, struct error *err)
{
    struct node *node = &tree->root;
    for (*name = path; strchr(*name, '/') != NULL; *name = strchr(*name, '/') + 1) {
        const size_t length = strcspn(*name, "/");
        const int shown = (int)(*name - path + length < 200 ? *name - path + length : 200);
        struct node *child = find_child(node, *name, length);
        unsigned links = 0;
        if (child == NULL && (child = add_child(tree, node, *name, length, err)) == NULL) {
            return NULL;
        }
        const bool is_link = S_ISLNK(child->file->mode);
        if (is_link) {
            child = child->layer < tree->layer ? resolve(tree, node, child->file->target, &links) : NULL;
        }
        if (child == NULL || !S_ISDIR(child->file->mode)) {
            error_set(err, STATUS_INVALID_ARGUMENT, "It writes \"%.200s\" through the %s \"%.*s\"", path,
                      is_link ? "symbolic link" : "file", shown, path);
            return NULL;
        }
        node = child;
    }
    return node;
}

static void mark_current(const struct layer_tree *tree, struct node *node)
{
    for (; node != NULL && node->layer != tree->layer; node = node->parent) {
        node->layer = tree->layer;
    }
}

/* ---- whiteouts ---- */

/* Removes what lower layers have put at and below the node. With `contents_only`, the node itself stays. */
// NOLINTNEXTLINE(misc-no-recursion): PATH_BYTES_MAX limits the depth
static void hide_lower(const struct layer_tree *tree, struct node *node, bool contents_only)
{
    struct node *child = NULL, *next = NULL;
    if (node->layer != tree->layer && !contents_only) {
        remove_children(node);
        HASH_DEL(node->parent->children, node); // NOLINT(clang-analyzer-core.NullDereference): it misreads uthash
        return;
    }
    HASH_ITER(hh, node->children, child, next)
    {
        hide_lower(tree, child, false);
    }
}

/* `name` is the last component of `path`. */
static void apply_whiteout(struct layer_tree *tree, char *path, char *name)
{
    const bool opaque = str_eq(name, OPAQUE);
    if (opaque) {
        *name = '\0';
    } else {
        memmove(name, name + strlen(WHITEOUT), strlen(name) - strlen(WHITEOUT) + 1);
    }
    struct node *node = opaque ? find_path(tree, path) : find_entry(tree, path);
    if (node != NULL) {
        hide_lower(tree, node, opaque);
    }
}

/* ---- entries ---- */

static int check_space(struct layer_tree *tree, size_t more, struct error *err)
{
    struct statvfs disk;
    tree->unchecked += (int64_t)more;
    if (tree->unchecked < CHECK_BYTES) {
        return STATUS_OK;
    }
    tree->unchecked = 0;
    return fstatvfs(tree->spool, &disk) == 0 && (int64_t)(disk.f_bavail * disk.f_frsize) < FREE_BYTES_MIN
               ? error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left for the image")
               : STATUS_OK;
}

static int refuse_damaged(struct archive *layer, struct error *err)
{
    const char *why = archive_error_string(layer);
    return error_set(err, STATUS_INVALID_ARGUMENT, "It is not a readable archive: %s",
                     why != NULL ? why : "it is truncated");
}

static int store_data(struct layer_tree *tree, struct archive *layer, struct file *file, struct error *err)
{
    if (file->size < 0 || file->size > tree->bytes_max - tree->bytes) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                         "The image is larger than %lld bytes when unpacked (images.max_unpacked_size)",
                         (long long)tree->bytes_max);
    }
    file->offset = tree->bytes;
    tree->bytes += file->size;
    for (int64_t left = file->size; left > 0;) {
        const size_t wanted = left < BLOCK_BYTES ? (size_t)left : BLOCK_BYTES;
        la_ssize_t count = archive_read_data(layer, tree->block, wanted);
        if (count == 0 && archive_errno(layer) == 0) { /* a sparse file ends with a hole */
            memset(tree->block, 0, wanted);
            count = (la_ssize_t)wanted;
        }
        if (count <= 0) {
            return refuse_damaged(layer, err);
        }
        if (helper__write_all(tree->spool, tree->block, (size_t)count) < 0) {
            return error_errno(err, errno, "Failed to write a temporary file");
        }
        if (check_space(tree, (size_t)count, err) != STATUS_OK) {
            return (int)err->code;
        }
        left -= count;
    }
    return STATUS_OK;
}

/* Returns NULL with an error. */
static struct file *find_linked(struct layer_tree *tree, const char *target, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    if (helper__entry_path(target, path, sizeof path, err) == NULL) {
        return NULL;
    }
    const struct node *node = find_entry(tree, path);
    if (node == NULL || S_ISDIR(node->file->mode)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "It has a hard link to \"%.200s\", which is no file of the image",
                  path);
        return NULL;
    }
    return node->file;
}

/* Returns NULL with an error. */
static struct file *read_file(struct layer_tree *tree, struct archive *layer, struct archive_entry *entry,
                              struct error *err)
{
    if (archive_entry_hardlink(entry) != NULL) {
        return find_linked(tree, archive_entry_hardlink(entry), err);
    }
    struct file *file = arena_alloc(&tree->arena, sizeof *file);
    *file = (struct file){.mode = archive_entry_mode(entry),
                          .device = archive_entry_rdev(entry),
                          .uid = archive_entry_uid(entry),
                          .gid = archive_entry_gid(entry),
                          .mtime_s = archive_entry_mtime(entry),
                          .size = archive_entry_filetype(entry) == AE_IFREG ? archive_entry_size(entry) : 0,
                          .target = arena_strdup(&tree->arena, archive_entry_symlink(entry))};
    if (S_ISLNK(file->mode) && (str_empty(file->target) || strlen(file->target) > PATH_BYTES_MAX)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "It has a symbolic link without a usable target");
        return NULL;
    }
    if (archive_entry_xattr_count(entry) > 0 || archive_entry_acl_types(entry) != 0) {
        file->attributes = archive_entry_clone(entry);
        file->next_with_attributes = tree->with_attributes;
        tree->with_attributes = file;
    }
    return store_data(tree, layer, file, err) == STATUS_OK ? file : NULL;
}

static int apply_entry(struct layer_tree *tree, struct archive *layer, struct archive_entry *entry, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    const char *name = NULL;
    if (helper__entry_path(archive_entry_pathname(entry), path, sizeof path, err) == NULL) {
        return (int)err->code;
    }
    char *last = strrchr(path, '/') != NULL ? strrchr(path, '/') + 1 : path;
    if (str_prefix(last, WHITEOUT)) {
        apply_whiteout(tree, path, last);
        return STATUS_OK;
    }
    struct file *file = read_file(tree, layer, entry, err);
    struct node *parent = file != NULL ? make_parent(tree, path, &name, err) : NULL;
    if (parent == NULL) {
        return (int)err->code;
    }
    if (*path == '\0' && !S_ISDIR(file->mode)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Its root is not a directory");
    }
    struct node *node = *path == '\0' ? parent : find_child(parent, name, strlen(name));
    if (node == NULL && (node = add_child(tree, parent, name, strlen(name), err)) == NULL) {
        return (int)err->code;
    }
    if (!S_ISDIR(file->mode)) {
        remove_children(node);
    }
    node->file = file;
    mark_current(tree, node);
    return STATUS_OK;
}

int layer_tree_apply(struct layer_tree *tree, struct archive *layer, struct error *err)
{
    struct archive_entry *entry = NULL;
    tree->layer++;
    for (int result; (result = archive_read_next_header(layer, &entry)) != ARCHIVE_EOF;) {
        if (result != ARCHIVE_OK && result != ARCHIVE_WARN) {
            return refuse_damaged(layer, err);
        }
        archive_clear_error(layer);
        if (apply_entry(tree, layer, entry, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the result ---- */

bool layer_tree_read(struct layer_tree *tree, const char *path, size_t bytes_max, struct buf *out)
{
    const struct node *node = find_path(tree, path);
    if (node == NULL || !S_ISREG(node->file->mode) || node->file->size == 0 || node->file->size > (int64_t)bytes_max) {
        return false;
    }
    const size_t size = (size_t)node->file->size;
    return pread(tree->spool, buf_grow(out, size), size, node->file->offset) == (ssize_t)size;
}

// NOLINTNEXTLINE(misc-no-recursion): PATH_BYTES_MAX limits the depth
static uint64_t summarize(const struct node *directory, unsigned depth)
{
    uint64_t sum = 0;
    for (const struct node *node = directory->children; node != NULL; node = node->hh.next) {
        const struct file *file = node->file;
        sum += S_ISDIR(file->mode) ? summarize(node, depth + 1)
                                   : volume_entry_hash(node->name, depth, file->mode, file->size, file->mtime_s);
    }
    return sum;
}

uint64_t layer_tree_summarize(struct layer_tree *tree, const char *path)
{
    const struct node *node = find_path(tree, path);
    return node != NULL ? summarize(node, 0) : 0;
}

static bool write_data(struct layer_tree *tree, const struct file *file, struct archive *out)
{
    for (int64_t done = 0; done < file->size;) {
        const int64_t left = file->size - done;
        const ssize_t count =
            pread(tree->spool, tree->block, left < BLOCK_BYTES ? (size_t)left : BLOCK_BYTES, file->offset + done);
        if (count <= 0 || archive_write_data(out, tree->block, (size_t)count) != count) {
            return false;
        }
        done += count;
    }
    return true;
}

static bool write_file(struct layer_tree *tree, struct file *file, const char *path, struct archive *out)
{
    const bool first = file->written == NULL;
    struct archive_entry *entry =
        first && file->attributes != NULL ? archive_entry_clone(file->attributes) : archive_entry_new();
    if (entry == NULL) {
        core_oom();
    }
    archive_entry_sparse_clear(entry);
    archive_entry_copy_pathname(entry, path);
    archive_entry_set_mode(entry, file->mode);
    archive_entry_set_rdev(entry, file->device);
    archive_entry_set_uid(entry, file->uid);
    archive_entry_set_gid(entry, file->gid);
    archive_entry_set_mtime(entry, file->mtime_s, 0);
    archive_entry_set_size(entry, first ? file->size : 0);
    if (!first) {
        archive_entry_copy_hardlink(entry, file->written);
    } else if (S_ISLNK(file->mode)) {
        archive_entry_copy_symlink(entry, file->target);
    }
    const bool written = archive_write_header(out, entry) >= ARCHIVE_WARN && (!first || write_data(tree, file, out));
    archive_entry_free(entry);
    if (first && !S_ISDIR(file->mode)) {
        file->written = arena_strdup(&tree->arena, path);
    }
    return written;
}

// NOLINTNEXTLINE(misc-no-recursion): PATH_BYTES_MAX limits the depth
static bool write_node(struct layer_tree *tree, const struct node *node, struct buf *path, struct archive *out)
{
    const size_t length = path->len;
    buf_printf(path, "%s%s", length > 0 ? "/" : "", node->name);
    bool written = write_file(tree, node->file, path->data, out);
    for (const struct node *child = node->children; child != NULL && written; child = child->hh.next) {
        written = write_node(tree, child, path, out);
    }
    path->len = length;
    return written;
}

int layer_tree_write(struct layer_tree *tree, struct archive *out, struct error *err)
{
    struct buf path = {0};
    const bool written = write_node(tree, &tree->root, &path, out);
    const int status = written ? STATUS_OK
                               : error_set(err, STATUS_UNAVAILABLE, "Failed to write \"%.200s\" to the image: %s",
                                           path.data, archive_error_string(out));
    buf_free(&path);
    return status;
}
