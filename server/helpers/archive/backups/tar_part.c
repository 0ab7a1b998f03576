/* Parts of one tar archive that several processes write to one pipe in turn. Each part has its own writer, whose
 * end-of-archive marker is left out. */
#include "tar_part.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <unistd.h>

enum {
    PART_BYTES = 256 << 10,
    STEP_BYTES = 1 << 20, /* the capacity of a pipe */
    HOLE_BYTES_MIN = 64 << 10,
    SKIP_BYTES = 256 << 20, /* a confined child has little address space */
    HOLES_MAX = 32768,      /* Go's tar reader accepts a list of 1 MiB */
};

struct part {
    int stream;
    bool over;      /* the next bytes are the end-of-archive marker */
    int64_t passed; /* how many of the next bytes are already in the stream */
    size_t len;
    char data[PART_BYTES];
};

static int flush_part(struct part *part)
{
    for (size_t done = 0; done < part->len;) {
        ssize_t n = write(part->stream, part->data + done, part->len - done);
        if (n < 0 && errno != EINTR) {
            return -1;
        }
        done += n > 0 ? (size_t)n : 0;
    }
    part->len = 0;
    return 0;
}

static la_ssize_t buffer_output(struct archive *archive, void *ud, const void *data, size_t len)
{
    struct part *part = ud;
    if (part->passed > 0) {
        const int64_t known = (int64_t)len < part->passed ? (int64_t)len : part->passed;
        part->passed -= known;
        return (la_ssize_t)known;
    }
    for (size_t done = 0; done < len && !part->over;) {
        size_t more = len - done < PART_BYTES - part->len ? len - done : PART_BYTES - part->len;
        memcpy(part->data + part->len, (const char *)data + done, more);
        part->len += more;
        done += more;
        if (part->len == PART_BYTES && flush_part(part) < 0) {
            archive_set_error(archive, errno, "%s", strerror(errno));
            return -1;
        }
    }
    return (la_ssize_t)len;
}

int helper__part_open(struct archive *archive, int stream, struct part **out)
{
    *out = xcalloc(1, sizeof(**out));
    (*out)->stream = stream;
    int rc = archive_write_set_bytes_per_block(archive, 0); /* this file does the buffering */
    return rc != ARCHIVE_OK ? rc : archive_write_open2(archive, *out, NULL, buffer_output, NULL, NULL);
}

int helper__part_pass(struct part *part, struct archive *archive, int file, const char *path, int64_t size,
                      bool *passed, struct error *err)
{
    static const char instead[PART_BYTES]; /* a placeholder that is never read */
    int64_t sent = 0;
    ssize_t n = flush_part(part) < 0 ? -1 : 1;
    while (sent < size && n > 0) {
        const int64_t step = size - sent < STEP_BYTES ? size - sent : STEP_BYTES;
        do {
            n = splice(file, NULL, part->stream, NULL, (size_t)step, SPLICE_F_MOVE | SPLICE_F_MORE);
        } while (n < 0 && errno == EINTR);
        sent += n > 0 ? n : 0;
    }
    *passed = sent > 0;
    if (n < 0 && *passed && errno != EPIPE) { /* the disk has failed, so another attempt would too */
        return error_errno(err, errno, "Failed to read \"%.200s\"", path);
    }
    if (n < 0 && *passed) {
        return error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted: %s", strerror(errno));
    }
    part->passed = sent;
    while (part->passed > 0) {
        const int64_t step = part->passed < PART_BYTES ? part->passed : PART_BYTES;
        if (archive_write_data(archive, instead, (size_t)step) != step) {
            return error_set(err, STATUS_INTERNAL, "Failed to send a file: %s", archive_error_string(archive));
        }
    }
    return STATUS_OK;
}

/* The writer expects the bytes of a hole, but does not read them. It completes an entry's last hole by itself, once a
 * write has made it store the list. */
int helper__part_skip(struct archive *archive, struct archive_entry *entry, int64_t at, int64_t end)
{
    static const void *zeros = MAP_FAILED;
    if (at < end && zeros == MAP_FAILED) {
        zeros = mmap(NULL, SKIP_BYTES, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
        if (zeros == MAP_FAILED) {
            core_oom();
        }
    }
    if (end == archive_entry_size(entry) && at < end) {
        end = at + 1;
    }
    for (; at < end; at += MIN(end - at, SKIP_BYTES)) {
        if (archive_write_data(archive, zeros, (size_t)MIN(end - at, SKIP_BYTES)) != MIN(end - at, SKIP_BYTES)) {
            return ARCHIVE_FATAL;
        }
    }
    return ARCHIVE_OK;
}

int helper__part_end(struct archive *archive, struct part *part)
{
    const int rc = archive_write_close(archive);
    if (rc == ARCHIVE_OK && flush_part(part) < 0) {
        archive_set_error(archive, errno, "%s", strerror(errno));
        return ARCHIVE_FATAL;
    }
    return rc;
}

int helper__part_close(struct archive *archive, struct part *part)
{
    int rc = archive_write_finish_entry(archive);
    if (rc == ARCHIVE_OK && flush_part(part) < 0) {
        archive_set_error(archive, errno, "%s", strerror(errno));
        rc = ARCHIVE_FATAL;
    }
    part->over = true;
    return rc;
}

/* Writes the entry's data. Returns -1 with the archive's error set. */
typedef int (*write_content)(struct archive *archive, struct archive_entry *entry, const void *ud);

static struct archive_entry *new_entry(const char *path, int mode, int64_t size)
{
    struct archive_entry *entry = archive_entry_new();
    if (!entry) {
        core_oom();
    }
    archive_entry_set_pathname(entry, path);
    archive_entry_set_filetype(entry, AE_IFREG);
    archive_entry_set_perm(entry, (__LA_MODE_T)mode);
    archive_entry_set_size(entry, size);
    archive_entry_set_mtime(entry, time_unix_ns() / 1000000000, 0);
    return entry;
}

/* Takes `entry`. */
static int write_entry(int stream, struct archive_entry *entry, write_content write, const void *ud, struct error *err)
{
    struct archive *archive = archive_write_new();
    struct part *part = NULL;
    if (!archive) {
        core_oom();
    }
    int status = STATUS_OK;
    if (archive_write_set_format_pax_restricted(archive) != ARCHIVE_OK ||
        helper__part_open(archive, stream, &part) != ARCHIVE_OK || archive_write_header(archive, entry) != ARCHIVE_OK ||
        write(archive, entry, ud) < 0 || helper__part_close(archive, part) != ARCHIVE_OK) {
        status = error_set(err, STATUS_UNAVAILABLE, "Failed to write %s: %s", archive_entry_pathname(entry),
                           archive_error_string(archive));
    }
    archive_entry_free(entry);
    if (status != STATUS_OK) { /* or the library would complete an unreadable file with zeros */
        archive_write_fail(archive);
    }
    archive_write_free(archive);
    free(part);
    return status;
}

static int write_text(struct archive *archive, struct archive_entry *entry, const void *ud)
{
    const struct buf *text = ud;
    return archive_write_data(archive, text->data, text->len) == (la_ssize_t)text->len ? 0 : -1;
}

int helper__part_text(int stream, const char *path, int mode, const struct buf *text, struct error *err)
{
    return write_entry(stream, new_entry(path, mode, (int64_t)text->len), write_text, text, err);
}

/* Returns the size from which on the file has few enough holes. */
static int64_t smallest_listed_hole(int fd)
{
    size_t counts[64] = {0}, larger = 0; /* by the binary logarithm of the size */
    for (off_t data = 0, hole = 0;
         (hole = lseek(fd, data, SEEK_HOLE)) >= data && (data = lseek(fd, hole, SEEK_DATA)) > hole;) {
        counts[63 - __builtin_clzll((uint64_t)(data - hole))]++;
    }
    for (unsigned power = 62; INT64_C(1) << power >= HOLE_BYTES_MIN; power--) {
        larger += counts[power];
        if (larger > HOLES_MAX) {
            return INT64_C(2) << power;
        }
    }
    return HOLE_BYTES_MIN;
}

/* Lists the parts of the file that have data. Small holes count as data, which bounds the list. */
static void list_data(struct archive_entry *entry, int fd, int64_t size)
{
    const int64_t hole_bytes_min = MIN(smallest_listed_hole(fd), MAX(size / HOLES_MAX, HOLE_BYTES_MIN));
    int64_t start = 0, end = 0;
    while (end < size) {
        const off_t data = lseek(fd, end, SEEK_DATA);
        if (data >= size || (data < 0 && errno == ENXIO)) {
            break;
        }
        if (data - end >= hole_bytes_min) {
            archive_entry_sparse_add_entry(entry, start, end - start);
            start = data;
        }
        const off_t hole = data >= 0 ? lseek(fd, data, SEEK_HOLE) : -1;
        end = hole > end && hole < size ? hole : size; /* after an error, the rest is read */
    }
    archive_entry_sparse_add_entry(entry, start, end - start);
}

static int write_range(struct archive *archive, int fd, int64_t at, int64_t end)
{
    static char block[PART_BYTES];
    while (at < end) {
        const size_t wanted = end - at < PART_BYTES ? (size_t)(end - at) : PART_BYTES;
        const ssize_t n = pread(fd, block, wanted, at);
        if (n <= 0) {
            archive_set_error(archive, n < 0 ? errno : EIO, "%s",
                              n < 0 ? strerror(errno) : "it shrank while it was being read");
            return -1;
        }
        if (archive_write_data(archive, block, (size_t)n) != n) {
            return -1;
        }
        at += n;
    }
    return 0;
}

static int write_file(struct archive *archive, struct archive_entry *entry, const void *ud)
{
    const int fd = *(const int *)ud;
    la_int64_t done = 0, offset = 0, length = 0;
    if (archive_entry_sparse_reset(entry) == 0) {
        return write_range(archive, fd, 0, archive_entry_size(entry));
    }
    while (archive_entry_sparse_next(entry, &offset, &length) == ARCHIVE_OK) {
        if (helper__part_skip(archive, entry, done, offset) != ARCHIVE_OK ||
            write_range(archive, fd, offset, offset + length) < 0) {
            return -1;
        }
        done = offset + length;
    }
    return helper__part_skip(archive, entry, done, archive_entry_size(entry)) == ARCHIVE_OK ? 0 : -1;
}

int helper__part_file(int stream, const char *path, int fd, int64_t size, struct error *err)
{
    struct archive_entry *entry = new_entry(path, 0600, size);
    if (size > 0) {
        list_data(entry, fd, size);
    }
    return write_entry(stream, entry, write_file, &fd, err);
}
