/* A btrfs stream lacks the flags of chattr, so a list follows it. Each record has the flags in hexadecimal, a space, a
 * path and a null byte. The kernel's tree search finds the inodes that have changed since the two snapshots diverged,
 * without reading the others. Any thread; blocks on the disk. */
#include "btrfs.h"

#include "btrfs_locks.h"
#include "server/model/storage/file_flags.h"
#include <btrfsutil.h>
#include <endian.h>
#include <fcntl.h>
#include <linux/btrfs.h>
#include <linux/btrfs_tree.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SEARCH_BYTES = 256 << 10, PATHS_BYTES = 4096 /* the kernel returns no more */ };

struct comparison {
    int before, next; /* the snapshots; `before` may be -1 */
    uint64_t since;   /* the first transaction in which they may differ */
    FILE *list;
};

/* The bits on disk differ from those of chattr. */
static unsigned flags_of(const struct btrfs_inode_item *inode)
{
    enum { SYNC = 1 << 5, IMMUTABLE = 1 << 6, APPEND = 1 << 7, NODUMP = 1 << 8, NOATIME = 1 << 9, DIRSYNC = 1 << 10 };
    const uint64_t bits = le64toh(inode->flags);
    return (bits & SYNC ? FS_SYNC_FL : 0) | (bits & NODUMP ? FS_NODUMP_FL : 0) | (bits & NOATIME ? FS_NOATIME_FL : 0) |
           (bits & DIRSYNC ? FS_DIRSYNC_FL : 0) | (bits & IMMUTABLE ? FS_IMMUTABLE_FL : 0) |
           (bits & APPEND ? FS_APPEND_FL : 0);
}

static struct btrfs_ioctl_search_key inode_range(uint64_t first, uint64_t last)
{
    return (struct btrfs_ioctl_search_key){.min_objectid = first,
                                           .max_objectid = last,
                                           .min_type = BTRFS_INODE_ITEM_KEY,
                                           .max_type = BTRFS_INODE_ITEM_KEY,
                                           .max_transid = UINT64_MAX,
                                           .nr_items = UINT32_MAX};
}

/* *out is zeroed if the snapshot has no such inode. The functions below that return a bool set errno on failure. */
static bool find_inode(int snapshot, uint64_t number, struct btrfs_inode_item *out)
{
    *out = (struct btrfs_inode_item){0};
    if (snapshot < 0) {
        return true;
    }
    struct btrfs_ioctl_search_args search = {.key = inode_range(number, number)};
    if (ioctl(snapshot, BTRFS_IOC_TREE_SEARCH, &search) < 0) {
        return false;
    }
    if (search.key.nr_items > 0) {
        memcpy(out, search.buf + sizeof(struct btrfs_ioctl_search_header), sizeof *out);
    }
    return true;
}

/* `paths` has PATHS_BYTES. Returns one of the inode's paths, or NULL with errno. */
static const char *find_path(int snapshot, uint64_t number, struct btrfs_data_container *paths)
{
    struct btrfs_ioctl_ino_path_args args = {.inum = number, .size = PATHS_BYTES, .fspath = (uintptr_t)paths};
    errno = ENAMETOOLONG; /* if no path fits */
    return ioctl(snapshot, BTRFS_IOC_INO_PATHS, &args) == 0 && paths->elem_cnt > 0
               ? (const char *)paths->val + paths->val[0]
               : NULL;
}

static bool write_record(const struct comparison *in, uint64_t number, unsigned flags)
{
    struct btrfs_data_container *paths = xcalloc(1, PATHS_BYTES);
    const char *path = find_path(in->next, number, paths);
    const bool written = path != NULL && fprintf(in->list, "%x %s%c", flags, path, '\0') > 0;
    free(paths);
    return written;
}

/* Equal flags are listed too, because the stream may have created the file again. */
static bool compare_inode(void *ud, int snapshot, uint64_t number, const struct btrfs_inode_item *found)
{
    const struct comparison *in = ud;
    struct btrfs_inode_item other;
    if (le64toh(found->transid) < in->since) {
        return true;
    }
    if (!find_inode(snapshot == in->next ? in->before : in->next, number, &other)) {
        return false;
    }
    const struct btrfs_inode_item *next = snapshot == in->next ? found : &other;
    const mode_t mode = le32toh(next->mode);
    if ((flags_of(found) | flags_of(&other)) == 0 || next->nlink == 0 || !(S_ISREG(mode) || S_ISDIR(mode))) {
        return true;
    }
    return write_record(in, number, flags_of(next));
}

typedef bool inode_visitor(void *ud, int snapshot, uint64_t number, const struct btrfs_inode_item *inode);

/* Visits at least the inodes that have changed in or after the transaction `since`. */
static bool visit_inodes(int snapshot, uint64_t since, inode_visitor *visit, void *ud)
{
    struct btrfs_ioctl_search_args_v2 *search = xcalloc(1, sizeof *search + SEARCH_BYTES);
    struct btrfs_ioctl_search_header header = {.objectid = BTRFS_FIRST_FREE_OBJECTID}; /* skips the top directory */
    bool ok = true;
    do {
        search->key = inode_range(header.objectid + 1, BTRFS_LAST_FREE_OBJECTID);
        search->key.min_transid = since;
        search->buf_size = SEARCH_BYTES;
        ok = ioctl(snapshot, BTRFS_IOC_TREE_SEARCH_V2, search) == 0;
        const char *at = (const char *)search->buf;
        for (uint32_t i = 0; ok && i < search->key.nr_items; i++, at += sizeof header + header.len) {
            memcpy(&header, at, sizeof header);
            if (header.type == BTRFS_INODE_ITEM_KEY) {
                struct btrfs_inode_item inode;
                memcpy(&inode, at + sizeof header, sizeof inode);
                ok = visit(ud, snapshot, header.objectid, &inode);
            }
        }
    } while (ok && search->key.nr_items > 0);
    free(search);
    return ok;
}

static bool compare_changed(struct comparison *in, int snapshot)
{
    return visit_inodes(snapshot, in->since, compare_inode, in);
}

/* Returns the transaction whose end `copy` has from the ancestor that it shares with `other` (btrfs__related), or 0. */
static uint64_t branch_point(const struct stream_copy *copy, const struct stream_copy *other)
{
    static const uint8_t none[BTRFS_UUID_SIZE];
    struct btrfs_util_subvolume_info origin, still, second;
    if (btrfs_util_subvolume_info(copy->origin, 0, &origin) || btrfs_util_subvolume_info(copy->still, 0, &still) ||
        btrfs_util_subvolume_info(other->origin, 0, &second)) {
        return 0;
    }
    if (origin.id == second.id || memcmp(origin.uuid, second.parent_uuid, sizeof origin.uuid) == 0) {
        return still.otransid;
    }
    return memcmp(origin.parent_uuid, none, sizeof none) != 0 ? origin.otransid : 0;
}

int btrfs__list_flags(const struct stream_copy *before, const struct stream_copy *next, FILE *list, struct error *err)
{
    struct comparison in = {.before = -1, .next = open(next->still, O_RDONLY | O_DIRECTORY | O_CLOEXEC), .list = list};
    if (in.next < 0) {
        return error_errno(err, errno, "Failed to open %s", next->still);
    }
    if (before != NULL) {
        const uint64_t one = branch_point(before, next), other = branch_point(next, before);
        in.since = btrfs__related(before, next) ? (one < other ? one : other) + 1 : 0;
        in.before = open(before->still, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    }
    const bool listed = (before == NULL || (in.before >= 0 && compare_changed(&in, in.before))) &&
                        compare_changed(&in, in.next) && fflush(list) == 0;
    const int status = listed ? STATUS_OK : error_errno(err, errno, "Failed to list the flags of the volume's files");
    if (in.before >= 0) {
        close(in.before);
    }
    close(in.next);
    return status;
}

static int set_flags(int snapshot, const char *path, unsigned flags, struct error *err)
{
    struct open_how how = {.flags = O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC,
                           .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS};
    const int fd = (int)syscall(SYS_openat2, snapshot, path, &how, sizeof how);
    const int status = fd >= 0 && file_flags_set(fd, flags)
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to set the flags of \"%.200s\"", path);
    if (fd >= 0) {
        close(fd);
    }
    return status;
}

static int apply_record(int snapshot, const char *record, struct error *err)
{
    char *path = NULL;
    const unsigned flags = (unsigned)strtoul(record, &path, 16);
    if (*path++ != ' ') {
        return error_set(err, STATUS_DATA_LOSS, "The list of flags is damaged");
    }
    if ((flags & FILE_FLAGS_LOCKS) != 0) {
        btrfs__note_lock(snapshot);
    }
    return set_flags(snapshot, path, flags, err);
}

/* The snapshot itself gets the flags, so that later differences to it inherit them. */
int btrfs__set_flags(const char *path, FILE *list, struct error *err)
{
    const int snapshot = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (snapshot < 0) {
        return error_errno(err, errno, "Failed to open %s", path);
    }
    char *record = NULL;
    size_t capacity = 0;
    int status = STATUS_OK;
    enum btrfs_util_error code = btrfs_util_set_subvolume_read_only_fd(snapshot, false);
    while (code == BTRFS_UTIL_OK && status == STATUS_OK && getdelim(&record, &capacity, '\0', list) > 0) {
        status = apply_record(snapshot, record, err);
    }
    if (code == BTRFS_UTIL_OK && status == STATUS_OK) {
        code = btrfs_util_set_subvolume_read_only_fd(snapshot, true);
    }
    if (code != BTRFS_UTIL_OK) {
        status = btrfs__error(code, "change the received snapshot", err);
    }
    free(record);
    close(snapshot);
    return status;
}

/* ---- locked files ---- */

static bool add_if_locked(void *ud, int snapshot, uint64_t number, const struct btrfs_inode_item *inode)
{
    struct locked_inodes *out = ud;
    if ((flags_of(inode) & FILE_FLAGS_LOCKS) == 0) {
        return true;
    }
    if ((out->count & (out->count - 1)) == 0) { /* doubles the capacity */
        out->items = xrealloc(out->items, (out->count > 0 ? 2 * out->count : 1) * sizeof *out->items);
    }
    out->items[out->count++] = (struct locked_inode){number, le64toh(inode->generation), flags_of(inode)};
    return true;
}

int btrfs__find_locks(int snapshot, struct locked_inodes *out, struct error *err)
{
    return visit_inodes(snapshot, 0, add_if_locked, out)
               ? STATUS_OK
               : error_errno(err, errno, "Failed to list the flags of the volume's files");
}

static int apply_lock(int snapshot, const struct locked_inode *inode, bool locked, struct btrfs_data_container *paths,
                      struct error *err)
{
    struct btrfs_inode_item now;
    if (!find_inode(snapshot, inode->number, &now)) {
        return error_errno(err, errno, "Failed to find a file with flags");
    }
    const mode_t mode = le32toh(now.mode);
    if (now.nlink == 0 || le64toh(now.generation) != inode->generation || !(S_ISREG(mode) || S_ISDIR(mode))) {
        return STATUS_OK;
    }
    const char *path = find_path(snapshot, inode->number, paths);
    if (path == NULL) {
        return error_errno(err, errno, "Failed to find a file with flags");
    }
    return set_flags(snapshot, path, locked ? inode->flags : inode->flags & ~(unsigned)FILE_FLAGS_LOCKS, err);
}

int btrfs__apply_locks(int snapshot, const struct locked_inodes *inodes, bool locked, struct error *err)
{
    struct btrfs_data_container *paths = xcalloc(1, PATHS_BYTES);
    int status = STATUS_OK;
    if (locked && btrfs_util_sync_fd(snapshot) != BTRFS_UTIL_OK) { /* the search misses delayed changes of inodes */
        status = error_errno(err, errno, "Failed to write the received snapshot to disk");
    }
    for (size_t i = 0; i < inodes->count && status == STATUS_OK; i++) {
        status = apply_lock(snapshot, &inodes->items[i], locked, paths, err);
    }
    free(paths);
    return status;
}
