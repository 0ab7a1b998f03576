/* Writes those blocks of a file that differ from an entry of an archive. See tree_update.h. */
#include "tree_update.h"

#include "server/helpers/archive/archive_io.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    BLOCK_BYTES = 4096,     /* the unit in which file systems share data */
    WINDOW_BYTES = 1 << 20, /* compared at a time */
};

enum action { BLOCK_KEEP, BLOCK_WRITE, BLOCK_CLEAR };

struct file_update {
    int fd;
    const char *path;
    int64_t old_size; /* the file has only zeros from here on */
    int64_t *unchecked;
};

static int update_failed(const struct file_update *file, struct error *err)
{
    return error_errno(err, errno, "Failed to update \"%.200s\"", file->path);
}

static int clear_range(const struct file_update *file, int64_t start, int64_t end, struct error *err)
{
    if (start >= end || start >= file->old_size) {
        return STATUS_OK;
    }
    const off_t data = lseek(file->fd, start, SEEK_DATA);
    if (data < 0 ? errno == ENXIO : data >= end) {
        return STATUS_OK;
    }
    return fallocate(file->fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, start, end - start) == 0
               ? STATUS_OK
               : update_failed(file, err);
}

static int apply_run(const struct file_update *file, enum action action, const char *data, size_t size, int64_t offset,
                     struct error *err)
{
    if (action != BLOCK_WRITE) {
        return action == BLOCK_CLEAR ? clear_range(file, offset, offset + (int64_t)size, err) : STATUS_OK;
    }
    if (lseek(file->fd, offset, SEEK_SET) < 0 || helper__write_all(file->fd, data, size) < 0) {
        return update_failed(file, err);
    }
    return helper__check_space(file->unchecked, (int64_t)size, err);
}

static int update_window(const struct file_update *file, const char *data, size_t size, int64_t offset,
                         struct error *err)
{
    static const char zeros[BLOCK_BYTES];
    static char old[WINDOW_BYTES];
    const bool has_old = offset < file->old_size;
    errno = EIO; /* of a short read */
    if (has_old && pread(file->fd, old, size, offset) != (ssize_t)size) {
        return update_failed(file, err);
    }
    enum action running = BLOCK_KEEP;
    size_t start = 0;
    for (size_t at = 0, length = 0; at < size; at += length) {
        length = BLOCK_BYTES - (size_t)(offset + (int64_t)at) % BLOCK_BYTES;
        length = length < size - at ? length : size - at;
        const enum action action = memcmp(data + at, has_old ? old + at : zeros, length) == 0 ? BLOCK_KEEP
                                   : memcmp(data + at, zeros, length) == 0                    ? BLOCK_CLEAR
                                                                                              : BLOCK_WRITE;
        if (action == running) {
            continue;
        }
        if (apply_run(file, running, data + start, at - start, offset + (int64_t)start, err) != STATUS_OK) {
            return (int)err->code;
        }
        running = action;
        start = at;
    }
    return apply_run(file, running, data + start, size - start, offset + (int64_t)start, err);
}

/* The gaps between the archive's blocks are holes. */
static int update_blocks(const struct file_update *file, struct archive *in, int64_t size, struct error *err)
{
    for (int64_t done = 0;;) {
        const void *block = NULL;
        size_t length = 0;
        la_int64_t offset = 0;
        const int code = archive_read_data_block(in, &block, &length, &offset);
        if (code == ARCHIVE_EOF) {
            return clear_range(file, done, size, err);
        }
        if (code < ARCHIVE_WARN || offset < done || offset > size - (int64_t)length) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The archive is damaged at \"%.200s\"", file->path);
        }
        if (clear_range(file, done, offset, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t at = 0; at < length; at += WINDOW_BYTES) {
            if (update_window(file, (const char *)block + at, length - at < WINDOW_BYTES ? length - at : WINDOW_BYTES,
                              offset + (int64_t)at, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
        done = offset + (int64_t)length;
    }
}

int file_update_content(int fd, struct archive *in, struct archive_entry *entry, int64_t *unchecked, struct error *err)
{
    const int64_t size = archive_entry_size(entry);
    struct file_update file = {.fd = fd, .path = archive_entry_pathname(entry)};
    struct stat st;
    file.unchecked = unchecked;
    if (fstat(fd, &st) < 0 || (st.st_size != size && ftruncate(fd, size) < 0)) {
        return update_failed(&file, err);
    }
    file.old_size = st.st_size;
    return size > 0 ? update_blocks(&file, in, size, err) : STATUS_OK;
}

int file_update_range(int fd, const char *path, const char *data, size_t size, int64_t offset, int64_t *unchecked,
                      struct error *err)
{
    struct file_update file = {.fd = fd, .path = path, .old_size = offset + (int64_t)size};
    file.unchecked = unchecked;
    covey_assert(size <= WINDOW_BYTES);
    return update_window(&file, data, size, offset, err);
}
