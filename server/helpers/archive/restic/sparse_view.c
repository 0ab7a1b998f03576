/* The file system that shows restic the packed forms of sparse files. Each of its files has a number as its name, and
 * is mounted for a real file. It has that file's metadata, so restic skips it whenever it would skip the real one.
 * See sparse_files.h. The operations run in the threads of a child, and change nothing. */
#include "sparse_files.h"

#include "proto/core/cleanup.h"
#include "proto/core/fnv.h"
#include "served_mount.h"
#include <fcntl.h>
#include <linux/limits.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/param.h>
#include <sys/resource.h>
#include <sys/xattr.h>

enum {
    FIRST_ID = FUSE_ROOT_ID + 1,
    CACHE_S = 3600,
    NAMES_MAX = 10000, /* each is a mount; restic reads further files with their holes */
    SPARE_DESCRIPTORS = 1000,
};

struct sparse_file {
    int fd;
    struct stat shown; /* from before the map was found, so that a later write changes the times */
    struct sparse_map map;
    struct buf head;
};

/* ---- the list ---- */

/* Leaves enough descriptors for the walk and for restic's start. */
static int keep_descriptor(int fd)
{
    struct rlimit limit = {0};
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur < limit.rlim_max) {
        limit.rlim_cur = limit.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &limit); /* fewer files are packed */
    }
    return fcntl(fd, F_DUPFD_CLOEXEC, SPARE_DESCRIPTORS);
}

/* Opens the file again with the owners, ACLs and capabilities that restic's idmapped mount of its volume shows. */
static int open_idmapped(int fd, int users)
{
    struct mount_attr mapped = {.attr_set = MOUNT_ATTR_IDMAP, .userns_fd = (uint64_t)users};
    AUTO(close_descriptor) const int tree = open_tree(fd, "", AT_EMPTY_PATH | OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    if (tree < 0 || mount_setattr(tree, "", AT_EMPTY_PATH, &mapped, sizeof mapped) < 0) {
        return -1;
    }
    AUTO(free_memory) char *path = xasprintf("/proc/self/fd/%d", tree);
    return open(path, O_RDONLY | O_NOATIME | O_CLOEXEC);
}

/* restic links all names with one inode number, and the files of two volumes can have the same. The new number lasts
 * from one backup to the next, and fits into a signed integer. */
static ino_t distinct_inode(ino_t real, const char *path)
{
    return fnv64(fnv64(FNV64_BASIS, (const char *)&real, sizeof real), path, strlen(path)) >> 1;
}

static bool add_item(struct sparse_files *files, int fd, int users, const char *path, struct arena *arena)
{
    AUTO(close_descriptor) const int idmapped = users >= 0 ? open_idmapped(fd, users) : -1;
    const int source = users >= 0 ? idmapped : fd;
    struct sparse_file file = {.fd = -1};
    if (source >= 0 && fstat(source, &file.shown) == 0 && sparse_map__find(source, file.shown.st_size, &file.map) &&
        sparse__is_worth_packing(&file.map)) {
        file.fd = keep_descriptor(source);
    }
    if (file.fd < 0) {
        sparse_map__free(&file.map);
        return false;
    }
    sparse_map__format(&file.map, files->token, &file.head);
    file.shown.st_size = (off_t)file.head.len + file.map.data_blocks * SPARSE_BLOCK_BYTES;
    if (file.shown.st_nlink > 1) {
        file.shown.st_ino = distinct_inode(file.shown.st_ino, path);
    }
    files->items = arena_grow(arena, files->items, files->item_count, sizeof file);
    files->items[files->item_count++] = file;
    return true;
}

void sparse_files__add(struct sparse_files *files, int fd, int users, const char *path, struct arena *arena)
{
    struct stat st;
    if (files->count == NAMES_MAX || fstat(fd, &st) < 0) {
        return;
    }
    const char *inode = arena_printf(arena, "%ju:%ju", (uintmax_t)st.st_dev, (uintmax_t)st.st_ino);
    const size_t position = (size_t)helper__number(files->linked, inode, (int64_t)files->item_count);
    if (position == files->item_count && !add_item(files, fd, users, path, arena)) {
        return;
    }
    if (st.st_nlink > 1) {
        json_object_set_new(files->linked, inode, json_integer((json_int_t)position));
    }
    files->covers = arena_grow(arena, files->covers, files->count, sizeof *files->covers);
    files->covers[files->count++] =
        (struct restic_cover){arena_printf(arena, SPARSE_DIRECTORY "/%zu", position), path, st.st_ino};
}

/* ---- metadata ---- */

static const struct sparse_files *files_of(fuse_req_t request)
{
    return fuse_req_userdata(request);
}

static const struct sparse_file *file_of(fuse_req_t request, fuse_ino_t id)
{
    return &files_of(request)->items[id - FIRST_ID];
}

static void on_lookup(fuse_req_t request, fuse_ino_t parent, const char *name)
{
    int64_t number = 0;
    if (parse_i64(name, 0, (int64_t)files_of(request)->item_count - 1, &number) < 0) {
        fuse_reply_err(request, ENOENT);
        return;
    }
    const struct fuse_entry_param entry = {.ino = FIRST_ID + (fuse_ino_t)number,
                                           .attr = files_of(request)->items[number].shown,
                                           .attr_timeout = CACHE_S,
                                           .entry_timeout = CACHE_S};
    fuse_reply_entry(request, &entry);
}

static void on_getattr(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *info)
{
    static const struct stat root = {.st_ino = FUSE_ROOT_ID, .st_mode = S_IFDIR | 0700, .st_nlink = 1};
    fuse_reply_attr(request, id == FUSE_ROOT_ID ? &root : &file_of(request, id)->shown, CACHE_S);
}

static void reply_attribute(fuse_req_t request, const char *data, size_t length, size_t size)
{
    if (size == 0) {
        fuse_reply_xattr(request, length);
    } else if (length > size) {
        fuse_reply_err(request, ERANGE);
    } else {
        fuse_reply_buf(request, data, length);
    }
}

/* The real file system would hide the attributes trusted.* from a user namespace. */
static void on_listxattr(fuse_req_t request, fuse_ino_t id, size_t size)
{
    AUTO(free_memory) char *names = xmalloc(XATTR_LIST_MAX);
    AUTO(buf_free) struct buf shown = {0};
    const ssize_t length = id != FUSE_ROOT_ID ? flistxattr(file_of(request, id)->fd, names, XATTR_LIST_MAX) : 0;
    if (length < 0 && errno != ENOTSUP) {
        fuse_reply_err(request, errno);
        return;
    }
    for (ssize_t at = 0; at < length; at += (ssize_t)strlen(names + at) + 1) {
        if (!files_of(request)->is_unprivileged || !str_prefix(names + at, "trusted.")) {
            buf_add(&shown, names + at, strlen(names + at) + 1);
        }
    }
    buf_puts(&shown, SPARSE_ATTRIBUTE);
    buf_add(&shown, files_of(request)->token, sizeof files_of(request)->token);
    reply_attribute(request, shown.data, shown.len, size);
}

static void on_getxattr(fuse_req_t request, fuse_ino_t id, const char *name, size_t size)
{
    AUTO(free_memory) char *value = xmalloc(XATTR_SIZE_MAX);
    if (id == FUSE_ROOT_ID) {
        fuse_reply_err(request, ENODATA);
        return;
    }
    const struct sparse_file *file = file_of(request, id);
    const bool is_own =
        str_prefix(name, SPARSE_ATTRIBUTE) && str_eq(name + strlen(SPARSE_ATTRIBUTE), files_of(request)->token);
    const ssize_t length = is_own ? snprintf(value, XATTR_SIZE_MAX, "%lld", (long long)file->map.bytes)
                                  : fgetxattr(file->fd, name, value, XATTR_SIZE_MAX);
    if (length < 0) {
        fuse_reply_err(request, errno);
    } else {
        reply_attribute(request, value, (size_t)length, size);
    }
}

/* ---- contents ---- */

static const struct sparse_extent *find_extent(const struct sparse_map *map, int64_t data_block)
{
    size_t low = 0, high = map->count - 1;
    while (low < high) {
        const size_t middle = high - (high - low) / 2;
        if (map->extents[middle].preceding <= data_block) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    return &map->extents[low];
}

/* Returns the number of bytes, or -1. `data` has zeros, which remain for the part beyond the end of the file. */
static ssize_t read_part(const struct sparse_file *file, char *data, size_t length, size_t offset)
{
    if (offset < file->head.len) {
        length = MIN(length, file->head.len - offset);
        memcpy(data, file->head.data + offset, length);
        return (ssize_t)length;
    }
    const int64_t position = (int64_t)(offset - file->head.len);
    const struct sparse_extent *extent = find_extent(&file->map, position / SPARSE_BLOCK_BYTES);
    const int64_t within = position - extent->preceding * SPARSE_BLOCK_BYTES;
    const int64_t at = extent->first * SPARSE_BLOCK_BYTES + within;
    length = MIN(length, (size_t)(extent->blocks * SPARSE_BLOCK_BYTES - within));
    const ssize_t n = at < file->map.bytes ? pread(file->fd, data, MIN(length, (size_t)(file->map.bytes - at)), at) : 0;
    return n == 0 ? (ssize_t)length : n;
}

static void on_open(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *info)
{
    info->direct_io = true;
    fuse_reply_open(request, info);
}

static void on_read(fuse_req_t request, fuse_ino_t id, size_t size, off_t offset, struct fuse_file_info *info)
{
    const struct sparse_file *file = file_of(request, id);
    const size_t length = offset < file->shown.st_size ? MIN(size, (size_t)(file->shown.st_size - offset)) : 0;
    AUTO(free_memory) char *data = xcalloc(1, length + 1);
    for (size_t done = 0; done < length;) {
        const ssize_t n = read_part(file, data + done, length - done, (size_t)offset + done);
        if (n < 0) {
            fuse_reply_err(request, EIO); /* restic would ignore ENOENT */
            return;
        }
        done += (size_t)n;
    }
    fuse_reply_buf(request, data, length);
}

const struct served_files *sparse_files__view(struct sparse_files *files, struct arena *arena)
{
    static const struct fuse_lowlevel_ops operations = {.lookup = on_lookup,
                                                        .getattr = on_getattr,
                                                        .listxattr = on_listxattr,
                                                        .getxattr = on_getxattr,
                                                        .open = on_open,
                                                        .read = on_read};
    const struct served_files served = {.operations = &operations, .ud = files};
    return arena_memdup(arena, &served, sizeof served);
}
