/* The file system through which restic reads and writes the segments of disks. Its files are ranges of the disks, so a
 * read always gives the disk's data, whichever files restic chooses. See segments.h.
 *
 * The functions run in the threads of a child. restic reads each file in one thread, and creates it once, so the
 * segments need no lock. */
#include "segments.h"

#include "proto/core/cleanup.h"
#include "served_mount.h"
#include "server/helpers/common/writeback.h"
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    FILE_TIME_S = 946684800, /* of all files, so that only stamps and sizes tell them apart */
    CACHE_S = 3600,
    BLOCK_BYTES = 64 << 10, /* the unit in which a restore keeps holes and shared data */
    WRITEBACK_BYTES = 256 << 20,
    NAME_SIZE = 32,
    KIND_BITS = 4,
    NUMBER_BITS = 41, /* enough for the largest file */
};

enum node_kind { NODE_NONE, NODE_ROOT = FUSE_ROOT_ID, NODE_DISK, NODE_SIZE, NODE_BASE, NODE_GROUP, NODE_SEGMENT };

/* A node's ID encodes these fields, so the file system keeps no table. */
struct node {
    enum node_kind kind;
    size_t number; /* of a group or a segment */
    size_t disk;
};

static fuse_ino_t id_of(struct node node)
{
    return (fuse_ino_t)node.kind | (fuse_ino_t)node.number << KIND_BITS |
           (fuse_ino_t)node.disk << (KIND_BITS + NUMBER_BITS);
}

static struct node node_of(fuse_ino_t id)
{
    return (struct node){(enum node_kind)(id & ((1U << KIND_BITS) - 1)),
                         (id >> KIND_BITS) & ((UINT64_C(1) << NUMBER_BITS) - 1), id >> (KIND_BITS + NUMBER_BITS)};
}

static struct segmented_disks *disks_of(fuse_req_t request)
{
    return fuse_req_userdata(request);
}

static struct segmented_disk *disk_of(fuse_req_t request, struct node node)
{
    return &disks_of(request)->items[node.disk];
}

/* The caller frees the content of `size` or `base`. */
static char *text_of(const struct segmented_disk *disk, enum node_kind kind)
{
    return kind == NODE_SIZE ? xasprintf("%lld\n", (long long)disk->bytes) : xasprintf("%s\n", disk->base->name);
}

/* ---- attributes ---- */

static struct stat describe(fuse_req_t request, struct node node)
{
    const struct segmented_disk *disk = disk_of(request, node);
    struct stat st = {.st_ino = 1, .st_mode = S_IFREG | 0600, .st_nlink = 1};
    st.st_atime = st.st_mtime = st.st_ctime = FILE_TIME_S;
    if (node.kind == NODE_SEGMENT) {
        const struct segment *segment = segments__find(disk, node.number);
        st.st_ino = segment->stamp + node.number + 1;
        st.st_size = (segment->flags & SEGMENT_ZERO) != 0 ? 0 : (off_t)segments__length(disk, node.number);
        st.st_mtime += (segment->flags & SEGMENT_OUTDATED) != 0;
    } else if (node.kind == NODE_SIZE || node.kind == NODE_BASE) {
        AUTO(free_memory) char *text = text_of(disk, node.kind);
        uint8_t hash[SEGMENT_HASH_BYTES];
        st.st_size = (off_t)strlen(text);
        segments__hash(disks_of(request), text, strlen(text), hash); /* the stamp */
        memcpy(&st.st_ino, hash, sizeof st.st_ino);
        st.st_ino >>= 2U;
    } else {
        st.st_mode = S_IFDIR | 0700;
    }
    return st;
}

static struct fuse_entry_param describe_entry(fuse_req_t request, struct node node)
{
    return (struct fuse_entry_param){
        .ino = id_of(node), .attr = describe(request, node), .attr_timeout = CACHE_S, .entry_timeout = CACHE_S};
}

static void on_getattr(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *info)
{
    const struct stat st = describe(request, node_of(id));
    fuse_reply_attr(request, &st, CACHE_S);
}

/* Owners, modes and times mean nothing here. */
static void on_setattr(fuse_req_t request, fuse_ino_t id, struct stat *wanted, int fields, struct fuse_file_info *info)
{
    const struct stat st = describe(request, node_of(id));
    if ((fields & FUSE_SET_ATTR_SIZE) != 0 && wanted->st_size != st.st_size) {
        fuse_reply_err(request, EINVAL);
    } else {
        fuse_reply_attr(request, &st, CACHE_S);
    }
}

/* ---- directories ---- */

/* Returns the first entry of the directory from *position on, and advances that. */
static struct node next_entry(fuse_req_t request, struct node directory, size_t *position)
{
    const struct segmented_disk *disk = disk_of(request, directory);
    const size_t at = (*position)++;
    if (directory.kind == NODE_ROOT) {
        return (struct node){at < disks_of(request)->count ? NODE_DISK : NODE_NONE, 0, at};
    }
    if (directory.kind == NODE_GROUP) {
        const size_t found = segments__seek(disk, directory.number * GROUP_SEGMENTS) + at;
        const bool exists = found < disk->count && disk->segments[found].index / GROUP_SEGMENTS == directory.number;
        return exists ? (struct node){NODE_SEGMENT, disk->segments[found].index, directory.disk} : (struct node){0};
    }
    const size_t texts = disk->base != NULL ? 2 : 1;
    if (at < texts) {
        return (struct node){at == 0 ? NODE_SIZE : NODE_BASE, 0, directory.disk};
    }
    const size_t found = segments__seek(disk, (at - texts) * GROUP_SEGMENTS);
    if (found == disk->count) {
        return (struct node){0};
    }
    const size_t group = disk->segments[found].index / GROUP_SEGMENTS;
    *position = texts + group + 1;
    return (struct node){NODE_GROUP, group, directory.disk};
}

static const char *name_of(fuse_req_t request, struct node node, char buffer[NAME_SIZE])
{
    switch (node.kind) {
    case NODE_DISK:
        return disk_of(request, node)->name;
    case NODE_SIZE:
        return "size";
    case NODE_BASE:
        return "base";
    default:
        snprintf(buffer, NAME_SIZE, node.kind == NODE_GROUP ? SEGMENT_GROUP_FORMAT : SEGMENT_FORMAT, node.number);
        return buffer;
    }
}

/* Also finds a segment that is missing. A number in the name saves the search. */
static struct node find_entry(fuse_req_t request, struct node directory, const char *name)
{
    const struct segmented_disk *disk = disk_of(request, directory);
    char buffer[NAME_SIZE];
    int64_t number = 0;
    if (directory.kind != NODE_ROOT && parse_i64(name, 0, INT64_MAX / SEGMENT_BYTES, &number) == 0) {
        const size_t group = directory.kind == NODE_GROUP ? directory.number : (size_t)number;
        const size_t at = segments__seek(disk, directory.kind == NODE_GROUP ? (size_t)number : group * GROUP_SEGMENTS);
        const bool exists = at < disk->count && disk->segments[at].index / GROUP_SEGMENTS == group &&
                            (directory.kind != NODE_GROUP || disk->segments[at].index == (size_t)number);
        const enum node_kind kind = directory.kind == NODE_GROUP ? NODE_SEGMENT : NODE_GROUP;
        return (struct node){exists ? kind : NODE_NONE, (size_t)number, directory.disk};
    }
    for (size_t position = 0;;) {
        const struct node node = next_entry(request, directory, &position);
        if (node.kind == NODE_NONE || str_eq(name_of(request, node, buffer), name)) {
            return node;
        }
    }
}

static void on_lookup(fuse_req_t request, fuse_ino_t parent, const char *name)
{
    const struct node node = find_entry(request, node_of(parent), name);
    if (node.kind == NODE_NONE ||
        (node.kind == NODE_SEGMENT &&
         (segments__find(disk_of(request, node), node.number)->flags & SEGMENT_MISSING) != 0)) {
        fuse_reply_err(request, ENOENT);
        return;
    }
    const struct fuse_entry_param entry = describe_entry(request, node);
    fuse_reply_entry(request, &entry);
}

static void on_readdir(fuse_req_t request, fuse_ino_t id, size_t size, off_t offset, struct fuse_file_info *info)
{
    AUTO(free_memory) char *entries = xmalloc(size);
    size_t used = 0, position = (size_t)offset;
    for (struct node node; (node = next_entry(request, node_of(id), &position)).kind != NODE_NONE;) {
        char buffer[NAME_SIZE];
        const struct stat st = describe(request, node);
        const size_t length = fuse_add_direntry(request, entries + used, size - used, name_of(request, node, buffer),
                                                &st, (off_t)position);
        if (length > size - used) {
            break;
        }
        used += length;
    }
    fuse_reply_buf(request, entries, used);
}

/* ---- reading ---- */

/* The first read of an open file loads all of it. A restore opens even the files that it skips. */
struct content {
    size_t length;
    bool is_loaded;
    char data[];
};

static struct content *content_of(const struct fuse_file_info *info)
{
    return (struct content *)(uintptr_t)info->fh; /* NOLINT(performance-no-int-to-ptr): libfuse's handle is a number */
}

static void note_hash(struct segmented_disks *disks, struct segment *segment, const struct content *content)
{
    uint8_t hash[SEGMENT_HASH_BYTES];
    segments__hash(disks, content->data, content->length, hash);
    if ((segment->flags & SEGMENT_HASHED) != 0 && memcmp(hash, segment->hash, sizeof hash) != 0) {
        segment->flags |= SEGMENT_CONTRADICTED;
    }
    memcpy(segment->hash, hash, sizeof hash);
    segment->flags |= SEGMENT_HASHED;
    *disks->read_bytes += (int64_t)content->length;
}

static bool load_content(fuse_req_t request, struct node node, struct content *content)
{
    const struct segmented_disk *disk = disk_of(request, node);
    if (node.kind != NODE_SEGMENT) {
        AUTO(free_memory) char *text = text_of(disk, node.kind);
        memcpy(content->data, text, content->length);
    } else if (content->length > 0) {
        if (segments__read(disk, node.number, content->data) != 0) {
            return false;
        }
        note_hash(disks_of(request), segments__find(disk, node.number), content);
    }
    return true;
}

static void on_open(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *info)
{
    struct content *content = NULL;
    if ((info->flags & O_ACCMODE) == O_RDONLY) {
        const size_t length = (size_t)describe(request, node_of(id)).st_size;
        content = xmalloc(sizeof *content + length);
        *content = (struct content){.length = length};
    }
    info->fh = (uintptr_t)content;
    info->direct_io = true;
    if (fuse_reply_open(request, info) != 0) {
        free(content);
    }
}

static void on_read(fuse_req_t request, fuse_ino_t id, size_t size, off_t offset, struct fuse_file_info *info)
{
    struct content *content = content_of(info);
    if (content == NULL || (!content->is_loaded && !load_content(request, node_of(id), content))) {
        fuse_reply_err(request, EIO); /* restic would ignore ENOENT */
        return;
    }
    content->is_loaded = true;
    const size_t from = MIN((size_t)offset, content->length);
    fuse_reply_buf(request, content->data + from, MIN(size, content->length - from));
}

static void on_release(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *info)
{
    free(content_of(info));
    fuse_reply_err(request, 0);
}

/* ---- writing ---- */

static int write_all(int fd, const char *data, size_t length, int64_t offset)
{
    for (size_t done = 0; done < length;) {
        const ssize_t n = pwrite(fd, data + done, length - done, offset + (off_t)done);
        if (n <= 0) {
            return n < 0 ? errno : EIO;
        }
        done += (size_t)n;
    }
    return 0;
}

int segment_view__clear(int fd, int64_t offset, size_t length)
{
    if (fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offset, (off_t)length) == 0) {
        return 0;
    }
    AUTO(free_memory) char *zeros = xcalloc(1, length);
    return write_all(fd, zeros, length, offset);
}

enum block_change { BLOCK_KEPT, BLOCK_CLEARED, BLOCK_WRITTEN };

static enum block_change compare_block(const char *data, const char *old, size_t length)
{
    if (old != NULL && memcmp(data, old, length) == 0) {
        return BLOCK_KEPT;
    }
    if (!segments__are_zeros(data, length)) {
        return BLOCK_WRITTEN;
    }
    return old != NULL ? BLOCK_CLEARED : BLOCK_KEPT;
}

/* `old` has the range's former content, or is NULL for zeros. Neighboring blocks with one change take one call. */
static int write_changes(int fd, const char *data, const char *old, size_t length, int64_t offset)
{
    enum block_change pending = BLOCK_KEPT;
    for (size_t at = 0, from = 0;;) {
        const size_t step = MIN(length - at, BLOCK_BYTES - (size_t)(offset + (int64_t)at) % BLOCK_BYTES);
        const enum block_change change = compare_block(data + at, old != NULL ? old + at : NULL, step);
        int failure = 0;
        if ((change != pending || step == 0) && pending == BLOCK_WRITTEN) {
            failure = write_all(fd, data + from, at - from, offset + (int64_t)from);
        } else if ((change != pending || step == 0) && pending == BLOCK_CLEARED) {
            failure = segment_view__clear(fd, offset + (int64_t)from, at - from);
        }
        if (failure != 0 || step == 0) {
            return failure;
        }
        from = change != pending ? at : from;
        pending = change;
        at += step;
    }
}

static int write_range(const struct segmented_disk *disk, size_t index, const char *data, size_t length, off_t offset)
{
    const struct segment *segment = segments__find(disk, index);
    const int64_t start = (int64_t)index * SEGMENT_BYTES + offset;
    if ((segment->flags & SEGMENT_OUTDATED) == 0 || (size_t)offset + length > segments__length(disk, index)) {
        return EINVAL;
    }
    if ((segment->flags & SEGMENT_BLANK) != 0) {
        return write_changes(disk->fd, data, NULL, length, start);
    }
    AUTO(free_memory) char *old = xmalloc(length);
    return pread(disk->fd, old, length, start) == (ssize_t)length ? write_changes(disk->fd, data, old, length, start)
                                                                  : EIO;
}

/* The disk writes while restic goes on, so that the final sync has little left. */
static void count_written(int fd, size_t length)
{
    static _Atomic uint64_t written_bytes;
    const uint64_t total = atomic_fetch_add(&written_bytes, length) + length;
    if (total % WRITEBACK_BYTES < length) {
        helper__start_writeback(dup(fd));
    }
}

static void on_write(fuse_req_t request, fuse_ino_t id, const char *data, size_t size, off_t offset,
                     struct fuse_file_info *info)
{
    const struct node node = node_of(id);
    const int failure =
        node.kind == NODE_SEGMENT ? write_range(disk_of(request, node), node.number, data, size, offset) : EINVAL;
    if (failure != 0) {
        fuse_reply_err(request, failure);
    } else {
        count_written(disk_of(request, node)->fd, size);
        fuse_reply_write(request, size);
    }
}

static void on_create(fuse_req_t request, fuse_ino_t parent, const char *name, mode_t mode, struct fuse_file_info *info)
{
    const struct node node = find_entry(request, node_of(parent), name);
    if (node.kind != NODE_SEGMENT) {
        fuse_reply_err(request, EINVAL);
        return;
    }
    segments__find(disk_of(request, node), node.number)->flags &= ~(uint64_t)SEGMENT_MISSING;
    const struct fuse_entry_param entry = describe_entry(request, node);
    info->direct_io = true;
    fuse_reply_create(request, &entry, info);
}

/* A file that is truncated as it is opened would keep its data. */
static void on_init(void *ud, struct fuse_conn_info *connection)
{
    connection->want &= ~(unsigned)FUSE_CAP_ATOMIC_O_TRUNC;
}

const struct served_files *segment_view__files(struct segmented_disks *disks, struct arena *arena)
{
    static const struct fuse_lowlevel_ops operations = {.init = on_init,
                                                        .lookup = on_lookup,
                                                        .getattr = on_getattr,
                                                        .setattr = on_setattr,
                                                        .readdir = on_readdir,
                                                        .open = on_open,
                                                        .create = on_create,
                                                        .read = on_read,
                                                        .write = on_write,
                                                        .release = on_release};
    const struct served_files files = {.operations = &operations, .ud = disks};
    return arena_memdup(arena, &files, sizeof files);
}
