/* See arriving.h. The library is told to skip the bytes of a large file: it asks its source to do so, which moves them to
 * their place instead. What it had read ahead is written first, in the usual way. */
#include "arriving.h"
#include "server/helpers/common/file_work.h"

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
    struct arriving *in = ud;
    ssize_t n;
    if (in->err.code != STATUS_OK) { /* the library would go on to the stream's end */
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

/* How many bytes it has moved; the library reads the others. */
static la_int64_t on_skip(struct archive *archive, void *ud, la_int64_t request)
{
    struct arriving *in = ud;
    (void)archive;
    if (in->file < 0 || in->left == 0 || in->err.code != STATUS_OK) {
        return 0;
    }
    const int64_t all = in->left < request ? in->left : request;
    int status = STATUS_OK;
    if (in->size >= LANDING_BYTES_MIN) {
        status = landing_copy(&in->landing, in->stream, in->file, in->size - in->left, all, in->unchecked, &in->err);
    } else {
        status = file__copy(in->stream, in->file, all, &in->err);
        status = status == STATUS_OK ? helper__check_space(in->unchecked, all, &in->err) : status;
    }
    if (status != STATUS_OK) {
        return 0;
    }
    in->left -= all;
    return all;
}

int arriving_open(struct arriving *in, int stream, struct error *err)
{
    *in = (struct arriving){.archive = archive_read_new(), .stream = stream, .file = -1, .err = ERROR_INIT};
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

void arriving_close(struct arriving *in)
{
    archive_read_free(in->archive);
    landing_free(in->landing);
    free(in->block);
}

/* The first bytes, which the library has; *done: how many. */
static int write_known(struct arriving *in, struct archive *disk, const char *path, int64_t *done, struct error *err)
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

int arriving_copy(struct arriving *in, struct archive *disk, struct archive_entry *entry, const char *path,
                  int64_t *unchecked, struct error *err)
{
    const int64_t size = archive_entry_size(entry);
    const bool whole = size >= LARGE_BYTES && archive_entry_sparse_count(entry) == 0;
    const int file = whole ? open(path, O_WRONLY | O_NOFOLLOW | O_CLOEXEC) : -1;
    int64_t done = 0;
    if (file < 0) {
        return helper__copy_data(in->archive, disk, path, INT64_MAX, unchecked, err);
    }
    int status = write_known(in, disk, path, &done, err);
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
