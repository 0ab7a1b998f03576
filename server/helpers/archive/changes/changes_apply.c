/* `apply-changes`: updates the copy of a volume from a stream of changes (changes.h), and stores the manifest for the
 * next pass. After a failure, the copy matches no manifest and must be discarded. Runs in a confined child. */
#include "changes.h"

#include "proto/core/cleanup.h"
#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/backups/tree_update.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/archive/entries.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/writeback.h"
#include "server/model/machines/machine_files.h"
#include "server/model/storage/file_flags.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>
#include <zstd.h>

enum { CACHED_BYTES_MAX = 2 << 20 };

struct receiver {
    struct confined to;
    FILE *in;
    int manifest; /* -1 in the last pass */
    int former;   /* the volume that the copy was cloned from, or -1 */
    bool btrfs;
    bool recorded; /* the stream is a segment of `record-changes`, which has checked the disk space */
    bool skips;    /* the last change was CHANGE_SKIP */
    enum copy_scope scope;
    int64_t unchecked;    /* see helper__check_space() */
    off_t disk_bytes;     /* the former size of the current file if that is a disk, or else 0 */
    size_t cached_bytes;  /* received since the page cache was last released */
    struct arena scratch; /* for one file */
    ZSTD_DCtx *decompressor;
    struct confined_result *result;
    char path[HELPER_PATH_BYTES_MAX]; /* of the current file; its size limits the depth */
    char data[PIECE_BYTES], frame[PIECE_BYTES];
};

static int write_failed(const struct receiver *receiver, struct error *err)
{
    return error_errno(err, errno, "Failed to update \"%.200s\"", receiver->path);
}

static int read_change(struct receiver *receiver, uint64_t *change, struct error *err)
{
    if (changes__get_change(receiver->in, receiver->manifest, receiver->data, change, err) != STATUS_OK) {
        return (int)err->code;
    }
    receiver->skips = receiver->recorded && *change == CHANGE_SKIP;
    return STATUS_OK;
}

static int read_metadata(struct receiver *receiver, struct file_metadata *out, struct error *err)
{
    return metadata__receive(receiver->in, &receiver->to, receiver->path, &receiver->scratch, out, err);
}

/* `with_hidden`: the file may have hidden attributes that the source's file has lost. */
static int finish_file(struct receiver *receiver, int fd, bool with_hidden, struct error *err)
{
    struct file_metadata metadata;
    if (read_metadata(receiver, &metadata, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (receiver->path[0] == '\0') { /* the host must be able to rename the volume */
        metadata.flags &= ~(unsigned)FILE_FLAGS_LOCKS;
    }
    const struct metadata_target target = {
        {fd, NULL}, receiver->path, receiver->btrfs, with_hidden && !metadata.keeps_hidden};
    return metadata__apply(target, &metadata, &receiver->scratch, err);
}

/* ---- regular files ---- */

static int write_data(struct receiver *receiver, int fd, off_t offset, size_t size, struct error *err)
{
    if (lseek(fd, offset, SEEK_SET) < 0 || helper__write_all(fd, receiver->data, size) < 0) {
        return write_failed(receiver, err);
    }
    return receiver->recorded ? STATUS_OK : helper__check_space(&receiver->unchecked, (int64_t)size, err);
}

static int apply_clone(struct receiver *receiver, int fd, struct error *err)
{
    off_t size = 0;
    if (!changes__get_text(receiver->in, receiver->data, HELPER_PATH_BYTES_MAX)) {
        return changes__damaged(err);
    }
    AUTO(close_descriptor) const int origin = changes__open_origin(receiver->former, receiver->data, &size);
    if (origin < 0 || (uint64_t)size != changes__get_number(receiver->in)) {
        return changes__damaged(err);
    }
    receiver->disk_bytes = 0;
    return ftruncate(fd, 0) == 0 && ioctl(fd, FICLONE, origin) == 0 ? STATUS_OK : write_failed(receiver, err);
}

static bool read_data(struct receiver *receiver, uint64_t change, size_t *size)
{
    if (change == CHANGE_DATA) {
        return changes__get_bytes(receiver->in, receiver->data, sizeof receiver->data, size);
    }
    if (change != CHANGE_COMPRESSED ||
        !changes__get_bytes(receiver->in, receiver->frame, sizeof receiver->frame, size)) {
        return false;
    }
    *size = ZSTD_decompressDCtx(receiver->decompressor, receiver->data, sizeof receiver->data, receiver->frame, *size);
    return !ZSTD_isError(*size);
}

/* Nothing reads the result of a difference, because the next one is applied to a clone. Its pages would only displace
 * those of the host's instances. The advice starts to write the dirty pages, and frees those that have been written. */
static void release_cache(struct receiver *receiver, int fd, off_t offset, size_t size)
{
    receiver->cached_bytes += size;
    if (receiver->former >= 0 && receiver->cached_bytes >= CACHED_BYTES_MAX) {
        receiver->cached_bytes = 0;
        (void)posix_fadvise(fd, 0, offset, POSIX_FADV_DONTNEED);
    }
}

static int apply_piece(struct receiver *receiver, int fd, uint64_t change, struct error *err)
{
    if (change == CHANGE_CLONE) {
        return apply_clone(receiver, fd, err);
    }
    const off_t offset = (off_t)changes__get_number(receiver->in);
    size_t size = 0;
    if (read_data(receiver, change, &size)) {
        release_cache(receiver, fd, offset, size);
        receiver->result->bytes += (int64_t)size;
        if (offset >= 0 && offset <= receiver->disk_bytes - (off_t)size) {
            return file_update_range(fd, receiver->path, receiver->data, size, offset, &receiver->unchecked, err);
        }
        return write_data(receiver, fd, offset, size, err);
    }
    size = change == CHANGE_HOLE ? changes__get_number(receiver->in) : 0;
    if (size == 0 || size > sizeof receiver->data) {
        return changes__damaged(err);
    }
    if (fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offset, (off_t)size) == 0) {
        return STATUS_OK;
    }
    if (errno != EOPNOTSUPP) {
        return write_failed(receiver, err);
    }
    memset(receiver->data, 0, size);
    return write_data(receiver, fd, offset, size, err);
}

static int apply_content(struct receiver *receiver, int fd, bool existed, struct error *err)
{
    for (uint64_t change = 0; change != CHANGE_CLOSE;) {
        if (read_change(receiver, &change, err) != STATUS_OK ||
            (change != CHANGE_CLOSE && !receiver->skips && apply_piece(receiver, fd, change, err) != STATUS_OK)) {
            return (int)err->code;
        }
        if (receiver->skips) {
            return STATUS_OK;
        }
    }
    const off_t size = (off_t)changes__get_number(receiver->in);
    if (lseek(fd, 0, SEEK_END) != size && ftruncate(fd, size) < 0) {
        return write_failed(receiver, err);
    }
    return finish_file(receiver, fd, existed, err);
}

/* Guests change small blocks all over a disk. The other blocks of each piece stay shared with its snapshots. */
static int apply_regular(struct receiver *receiver, int parent, const char *name, struct error *err)
{
    const int creates = changes__get_number(receiver->in) != 0 ? O_CREAT | O_EXCL : 0;
    const bool compares = creates == 0 && !receiver->recorded && str_eq(receiver->path, "/rootfs/" MACHINE_DISK_NAME);
    const int fd = changes__open_unlocked(parent, name, (compares ? O_RDWR : O_WRONLY) | creates);
    if (fd < 0) {
        return write_failed(receiver, err);
    }
    receiver->disk_bytes = compares ? lseek(fd, 0, SEEK_END) : 0;
    const int status = apply_content(receiver, fd, creates == 0, err);
    return close(fd) == 0 || status != STATUS_OK ? status : write_failed(receiver, err);
}

/* ---- other files; an unprivileged container gets no device nodes ---- */

static int apply_special(struct receiver *receiver, int parent, const char *name, struct error *err)
{
    struct file_metadata metadata;
    const dev_t device = changes__get_number(receiver->in);
    if (!changes__get_text(receiver->in, receiver->data, PATH_MAX + 1)) {
        return changes__damaged(err);
    }
    if (read_metadata(receiver, &metadata, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (receiver->to.uid >= 0 && helper__is_device_node(metadata.mode, device)) {
        return STATUS_OK;
    }
    if (!changes__create_special(parent, name, metadata.mode, device, receiver->data)) {
        return write_failed(receiver, err);
    }
    return metadata__apply((struct metadata_target){{-1, name}, receiver->path, receiver->btrfs, false}, &metadata,
                           &receiver->scratch, err);
}

static int apply_link(struct receiver *receiver, int parent, const char *name, struct error *err)
{
    const bool device = changes__get_number(receiver->in) != 0;
    if (!changes__get_text(receiver->in, receiver->data, HELPER_PATH_BYTES_MAX)) {
        return changes__damaged(err);
    }
    if (device && receiver->to.uid >= 0) {
        return STATUS_OK;
    }
    return changes__link(receiver->data, parent, name) ? STATUS_OK : write_failed(receiver, err);
}

/* ---- directories ---- */

static int apply_changes(struct receiver *receiver, int directory, uint64_t end, struct error *err);

static int fill_directory(struct receiver *receiver, int fd, bool existed, struct error *err)
{
    struct stat st;
    bool read_only = false;
    const int status = apply_changes(receiver, fd, CHANGE_LEAVE, err);
    if (status != STATUS_OK || receiver->skips) {
        return status;
    }
    if (finish_file(receiver, fd, existed, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (changes__get_number(receiver->in) != 0 &&
        (fstat(fd, &st) < 0 || (helper__is_subvolume(fd, st.st_ino, &read_only) && !helper__subvolume_lock(fd)))) {
        return write_failed(receiver, err);
    }
    return STATUS_OK;
}

static int apply_directory(struct receiver *receiver, int parent, const char *name, struct error *err)
{
    const int flags = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;
    const bool subvolume = changes__get_number(receiver->in) != 0;
    int fd = openat(parent, name, flags);
    const bool existed = fd >= 0;
    if (fd < 0 && errno == ENOENT &&
        ((subvolume && helper__subvolume_create(parent, name)) || mkdirat(parent, name, 0700) == 0)) {
        fd = openat(parent, name, flags);
    }
    if (fd < 0) {
        return write_failed(receiver, err);
    }
    const int status =
        !existed || changes__unlock(fd) ? fill_directory(receiver, fd, existed, err) : write_failed(receiver, err);
    close(fd);
    return status;
}

static int apply_named(struct receiver *receiver, int parent, uint64_t change, const char *name, struct error *err)
{
    switch (change) {
    case CHANGE_ENTER:
        return apply_directory(receiver, parent, name, err);
    case CHANGE_REMOVE:
        return changes__remove(parent, name, receiver->path) ? STATUS_OK : write_failed(receiver, err);
    case CHANGE_OPEN:
        return apply_regular(receiver, parent, name, err);
    case CHANGE_SPECIAL:
        return apply_special(receiver, parent, name, err);
    case CHANGE_LINK:
        return apply_link(receiver, parent, name, err);
    default:
        return changes__damaged(err);
    }
}

static int apply_changes(struct receiver *receiver, int directory, uint64_t end, struct error *err)
{
    const size_t length = strlen(receiver->path);
    for (;;) {
        char name[NAME_MAX + 1];
        uint64_t change = 0;
        const int status = read_change(receiver, &change, err);
        if (status != STATUS_OK || change == end || receiver->skips) {
            return status;
        }
        if (!changes__get_name(receiver->in, receiver->scope, name, receiver->path)) {
            return changes__damaged(err);
        }
        const bool writes = change != CHANGE_ENTER && change != CHANGE_REMOVE;
        receiver->result->entries += writes;
        if ((writes && !receiver->recorded && helper__count_entry(&receiver->unchecked, err) != STATUS_OK) ||
            apply_named(receiver, directory, change, name, err) != STATUS_OK) {
            return (int)err->code;
        }
        arena_clear(&receiver->scratch);
        receiver->path[length] = '\0';
    }
}

/* ---- the command ---- */

static int apply_confined(void *ud, struct confined_result *result, struct error *err)
{
    struct receiver *receiver = ud;
    receiver->result = result;
    if (helper__enter_root(&receiver->to, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int top = open("/", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (top < 0) {
        return write_failed(receiver, err);
    }
    int status = apply_changes(receiver, top, CHANGE_END, err);
    if (status == STATUS_OK && !receiver->skips && receiver->scope != COPY_MAPPED) {
        status = finish_file(receiver, top, false, err);
    }
    close(top);
    return status;
}

/* "target" (the copy), "empty" (this is the first pass), "scope", the ID map, "manifest" (the file to create; absent in
 * the last pass), "stream" (a pipe to read from), "former" (see CHANGE_CLONE), "recorded", "unflushed" -> "entries" and
 * "bytes" that were written. The copy is on disk afterwards, unless "unflushed" is set. */
int helper__apply_changes(const json_t *in, json_t *out, struct error *err)
{
    static struct receiver receiver; /* the exit releases everything */
    struct confined_result result = {0};
    receiver.scope = (enum copy_scope)helper__number(in, "scope", COPY_MAPPED);
    receiver.recorded = json_is_true(json_object_get(in, "recorded"));
    if (json_is_true(json_object_get(in, "fills_pool"))) { /* no check becomes due, so the copy may take all space */
        receiver.unchecked = INT64_MIN;
    }
    if (changes__open_receiver(in, &receiver.to, &receiver.in, &receiver.manifest, err) != STATUS_OK) {
        return (int)err->code;
    }
    receiver.former = open(helper__text(in, "former"), O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    receiver.decompressor = ZSTD_createDCtx();
    if (receiver.decompressor == NULL) {
        core_oom();
    }
    receiver.btrfs = helper__is_btrfs(receiver.to.folder);
    arena_init(&receiver.scratch);
    if ((json_is_true(json_object_get(in, "empty")) && helper__give_folder(&receiver.to, err) != STATUS_OK) ||
        helper__confined(&receiver.to, apply_confined, &receiver, &result, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(out, "entries", json_integer(result.entries));
    json_object_set_new(out, "bytes", json_integer(result.bytes));
    return json_is_true(json_object_get(in, "unflushed")) ? STATUS_OK : helper__sync_volume(receiver.to.folder, err);
}
