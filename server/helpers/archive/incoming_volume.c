/* See incoming_volume.h. libarchive is told to skip the data of a large file. It calls the skip callback, which writes
 * the data to the file instead. Whatever libarchive had read ahead is written first, in the usual way. */
#include "incoming_volume.h"
#include "archive_io.h"
#include "server/helpers/common/splice.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    BLOCK_BYTES = 64 << 10,
    LARGE_BYTES = 1 << 20,
};

static la_ssize_t on_read(struct archive *archive, void *ud, const void **out)
{
    struct incoming_volume *in = ud;
    ssize_t n;
    if (in->err.code != STATUS_OK) { /* otherwise libarchive would read to the end of the stream */
        archive_set_error(archive, EIO, "%s", in->err.text);
        return -1;
    }
    do {
        n = read(in->stream, in->block, BLOCK_BYTES);
    } while (n < 0 && errno == EINTR);
    if (n < 0) {
        archive_set_error(archive, errno, "Failed to read the transfer");
    }
    *out = in->block;
    return n;
}

/* Returns the number of bytes written to the file. libarchive reads the rest. */
static la_int64_t on_skip(struct archive *archive, void *ud, la_int64_t request)
{
    struct incoming_volume *in = ud;
    (void)archive;
    if (in->file < 0 || in->left == 0 || in->err.code != STATUS_OK) {
        return 0;
    }
    const int64_t all = in->left < request ? in->left : request;
    if (in->size >= DIRECT_WRITE_BYTES_MIN) {
        if (direct_writer_copy(&in->writer, in->stream, in->file, in->size - in->left, all, in->unchecked, &in->err)) {
            return 0;
        }
    } else if (helper__splice(in->stream, in->file, all, &in->err) ||
               helper__check_space(in->unchecked, all, &in->err)) {
        return 0;
    }
    in->left -= all;
    return all;
}

int incoming_volume_open(struct incoming_volume *in, int stream, struct error *err)
{
    *in = (struct incoming_volume){.archive = archive_read_new(), .stream = stream, .file = -1, .err = ERROR_INIT};
    if (!in->archive) {
        core_oom();
    }
    in->block = xmalloc(BLOCK_BYTES);
    if (archive_read_support_format_tar(in->archive) != ARCHIVE_OK ||
        archive_read_open2(in->archive, in, NULL, on_read, on_skip, NULL) != ARCHIVE_OK) {
        return error_set(err, STATUS_DATA_LOSS, "The transfer is damaged: %s", archive_error_string(in->archive));
    }
    return STATUS_OK;
}

void incoming_volume_close(struct incoming_volume *in)
{
    archive_read_free(in->archive);
    direct_writer_free(in->writer);
    free(in->block);
}

/* Writes the bytes that libarchive has already read, and sets *done to their number. */
static int write_buffered(struct incoming_volume *in, struct archive *disk, const char *path, int64_t *done,
                          struct error *err)
{
    const void *block = NULL;
    size_t len = 0;
    la_int64_t offset = 0;
    if (archive_read_data_block(in->archive, &block, &len, &offset) != ARCHIVE_OK || offset != 0) {
        return error_set(err, STATUS_DATA_LOSS, "The transfer is damaged at \"%.200s\"", path);
    }
    if (archive_write_data_block(disk, block, len, 0) < ARCHIVE_OK) {
        return error_errno(err, archive_errno(disk), "Failed to write \"%.200s\"", path);
    }
    *done = (int64_t)len;
    return STATUS_OK;
}

int incoming_volume_copy(struct incoming_volume *in, struct archive *disk, struct archive_entry *entry,
                         const char *path, int64_t *unchecked, struct error *err)
{
    const int64_t size = archive_entry_size(entry);
    const bool whole = size >= LARGE_BYTES && archive_entry_sparse_count(entry) == 0;
    const int file = whole ? open(path, O_WRONLY | O_NOFOLLOW | O_CLOEXEC) : -1;
    int64_t done = 0;
    if (file < 0) {
        return helper__copy_data(in->archive, disk, path, INT64_MAX, unchecked, err);
    }
    int status = write_buffered(in, disk, path, &done, err);
    if (status == STATUS_OK && lseek(file, done, SEEK_SET) < 0) {
        status = error_errno(err, errno, "Failed to write \"%.200s\"", path);
    }
    if (status == STATUS_OK) {
        in->file = file;
        in->size = size;
        in->left = size - done;
        in->unchecked = unchecked;
        const int skipped = archive_read_data_skip(in->archive);
        in->file = -1;
        if (in->err.code != STATUS_OK) {
            *err = in->err;
            status = error_prefix(err, "Failed to restore \"%.200s\"", path);
        } else if (skipped != ARCHIVE_OK || in->left > 0) {
            status = error_set(err, STATUS_DATA_LOSS, "The transfer is damaged at \"%.200s\": %lld bytes are missing",
                               path, (long long)in->left);
        }
    }
    close(file);
    return status;
}
