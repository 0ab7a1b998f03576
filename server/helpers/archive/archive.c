/* Reading image archives: the filters and formats that images may have (spec/api.md 8.3), checked entry names, and finding
 * metadata.yaml. Runs on hostile input: in a confined child, never in the daemon. */
#include "archive_io.h"
#include "server/helpers/archive/foreign/ova.h"
#include "server/helpers/archive/images/qcow2.h"
#include "server/helpers/common/writeback.h"
#include "server/lib/templates/metadata.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    METADATA_ENTRIES_MAX = 4 << 20, /* entries looked at before metadata.yaml must have come */
    DESCRIPTORS_MAX = 4096, /* more than one for each directory of the longest path */
    ARCHIVE_BLOCK_BYTES = 64 << 10,
    SEARCH_RATIO_MAX = 100, /* content searched for metadata.yaml, per byte of the file; real systems compress by less than 10 */
};
#define SEARCH_BYTES_MIN (INT64_C(1) << 30) /* searched in any case */
#define FREE_BYTES_MIN (INT64_C(128) << 20) /* left on the file system */
#define FREE_CHECK_BYTES (INT64_C(32) << 20)
#define ENTRY_BYTES 4096 /* what the smallest file or folder takes */

/* Returns false if the file is not compressed, is a pipe, or cannot be read. Its position is then unchanged. */
static bool open_decompressor(int fd, struct gunzip **out)
{
    if (helper__gunzip_open(fd, out) || lseek(fd, 0, SEEK_CUR) != 0)
        return *out != NULL;
    struct archive_entry *entry;
    struct archive *raw = helper__archive_open_raw(fd, NULL, ERROR_IGNORED);
    if (raw && archive_filter_count(raw) > 1 && archive_read_next_header(raw, &entry) == ARCHIVE_OK) {
        *out = helper__gunzip_adopt(raw);
        return true;
    }
    archive_read_free(raw);
    lseek(fd, 0, SEEK_SET);
    return false;
}

static struct archive *open_filtered(int fd, int (*support_format)(struct archive *), struct gunzip **gunzip, struct error *err)
{
    struct archive *a = archive_read_new();
    if (!a)
        core_oom();
    if (gunzip)
        *gunzip = NULL;
    int rc = support_format(a) | archive_read_support_filter_gzip(a) | archive_read_support_filter_bzip2(a) | archive_read_support_filter_xz(a) |
             archive_read_support_filter_lzma(a) | archive_read_support_filter_zstd(a) | archive_read_support_filter_lz4(a);
    if (rc != ARCHIVE_OK) {
        /* A filter without its library would start a program of that name: not here. */
        error_set(err, STATUS_INTERNAL, "libarchive lacks a compression format: %s", archive_error_string(a));
        archive_read_free(a);
        return NULL;
    }
    rc = gunzip && open_decompressor(fd, gunzip) ? archive_read_open(a, *gunzip, NULL, helper__gunzip_read, NULL)
                                                 : archive_read_open_fd(a, fd, ARCHIVE_BLOCK_BYTES);
    if (rc != ARCHIVE_OK) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The file is not a readable archive: %s", archive_error_string(a));
        archive_read_free(a);
        return NULL;
    }
    return a;
}

struct archive *helper__archive_open(int fd, struct gunzip **gunzip, struct error *err)
{
    return open_filtered(fd, archive_read_support_format_tar, gunzip, err);
}

struct archive *helper__archive_open_raw(int fd, struct gunzip **gunzip, struct error *err)
{
    return open_filtered(fd, archive_read_support_format_raw, gunzip, err);
}

bool helper__archive_is_cut(struct archive *tar)
{
    enum { TAR_BLOCK_BYTES = 512 };
    return archive_filter_bytes(tar, 0) - archive_read_header_position(tar) < TAR_BLOCK_BYTES;
}

static la_ssize_t read_span(struct archive *a, void *ud, const void **block)
{
    static char data[ARCHIVE_BLOCK_BYTES];
    struct archive_span *span = ud;
    *block = data;
    while (span->length > 0) {
        int64_t *left = span->skip > 0 ? &span->skip : &span->length;
        const ssize_t n = read(span->fd, data, *left < ARCHIVE_BLOCK_BYTES ? (size_t)*left : ARCHIVE_BLOCK_BYTES);
        if (n <= 0) {
            archive_set_error(a, EIO, "%s", n < 0 ? strerror(errno) : "it is truncated");
            return ARCHIVE_FATAL;
        }
        *left -= n;
        if (left == &span->length)
            return n;
    }
    return 0;
}

struct archive *helper__archive_open_span(struct archive_span *span, bool raw, struct error *err)
{
    struct archive *a = archive_read_new();
    if (!a)
        core_oom();
    if ((raw ? archive_read_support_format_raw(a) : archive_read_support_format_tar(a)) == ARCHIVE_OK && archive_read_open(a, span, NULL, read_span, NULL) == ARCHIVE_OK)
        return a;
    error_set(err, STATUS_DATA_LOSS, "The backup is damaged: %s", archive_error_string(a));
    archive_read_free(a);
    return NULL;
}

int helper__write_all(int fd, const void *data, size_t len)
{
    for (size_t done = 0; done < len;) {
        const ssize_t n = write(fd, (const char *)data + done, len - done);
        if (n < 0 && errno != EINTR)
            return -1;
        done += n > 0 ? (size_t)n : 0;
    }
    return 0;
}

const char *helper__entry_path(const char *path, char *out, size_t size, struct error *err)
{
    if (!path) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The archive has an entry without a usable name");
        return NULL;
    }
    size_t len = 0;
    for (const char *part = path; *part;) {
        size_t n = strcspn(part, "/");
        if (n == 2 && part[0] == '.' && part[1] == '.') {
            error_set(err, STATUS_INVALID_ARGUMENT, "Image has a path with \"..\": \"%.200s\"", path);
            return NULL;
        }
        if (n && !(n == 1 && part[0] == '.')) {
            if (len + n + 2 > size) {
                error_set(err, STATUS_INVALID_ARGUMENT, "Image has a path longer than %zu bytes", size);
                return NULL;
            }
            if (len)
                out[len++] = '/';
            memcpy(out + len, part, n);
            len += n;
        }
        part += n + (part[n] == '/');
    }
    out[len] = 0;
    return out;
}

/* The directory of a thick LVM pool is smaller than the reserve, and holds none of a volume's files. */
static bool is_only_mount_point(const struct statvfs *fs)
{
    struct stat top, root;
    return (int64_t)(fs->f_blocks * fs->f_frsize) <= FREE_BYTES_MIN && stat("/", &top) == 0 &&
           lstat("/rootfs", &root) == 0 && top.st_dev != root.st_dev;
}

/* XFS preallocates blocks behind a file that is being written, up to almost all free space, and takes them back when the
 * file is closed or the space is needed. */
static int64_t count_preallocated(void)
{
    struct stat top, file;
    int64_t bytes = 0;
    if (stat("/", &top) < 0)
        return 0;
    for (int fd = 0; fd < DESCRIPTORS_MAX; fd++) {
        if (fstat(fd, &file) == 0 && S_ISREG(file.st_mode) && file.st_dev == top.st_dev && file.st_blocks * S_BLKSIZE > file.st_size)
            bytes += file.st_blocks * S_BLKSIZE - file.st_size;
    }
    return bytes;
}

static bool lacks_space(const struct statvfs *fs)
{
    const int64_t missing = FREE_BYTES_MIN - (int64_t)fs->f_bavail * (int64_t)fs->f_frsize;
    return missing > 0 && !is_only_mount_point(fs) && missing > count_preallocated();
}

int helper__check_space(int64_t *unchecked, int64_t more, struct error *err)
{
    struct statvfs fs;
    *unchecked += more;
    if (*unchecked < FREE_CHECK_BYTES)
        return STATUS_OK;
    *unchecked = 0;
    if (statvfs("/", &fs) == 0 && lacks_space(&fs))
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left for the instance's files");
    helper__start_writeback(open("/", O_RDONLY | O_DIRECTORY | O_CLOEXEC));
    return STATUS_OK;
}

int helper__count_entry(int64_t *unchecked, struct error *err)
{
    return helper__check_space(unchecked, ENTRY_BYTES, err);
}

int helper__copy_data(struct archive *in, struct archive *disk, const char *path, int64_t bytes_max, int64_t *unchecked, struct error *err)
{
    int64_t total = 0;
    for (;;) {
        const void *block;
        size_t len;
        la_int64_t offset;
        int rc = archive_read_data_block(in, &block, &len, &offset);
        if (rc == ARCHIVE_EOF)
            return STATUS_OK;
        if (rc < ARCHIVE_WARN)
            return error_set(err, STATUS_INVALID_ARGUMENT, "The archive is damaged at \"%.200s\": %s", path, archive_error_string(in));
        total += (int64_t)len;
        if (total > bytes_max)
            return error_set(err, STATUS_INVALID_ARGUMENT, "Image is larger than %lld bytes when unpacked", (long long)bytes_max);
        if (archive_write_data_block(disk, block, len, offset) < ARCHIVE_OK) { /* the library only warns of a full disk */
            int why = archive_errno(disk);
            return error_set(err, why == ENOSPC || why == EDQUOT ? STATUS_RESOURCE_EXHAUSTED : STATUS_INTERNAL, "Failed to write \"%.200s\": %s",
                             path, why > 0 ? strerror(why) : archive_error_string(disk));
        }
        if (helper__check_space(unchecked, (int64_t)len, err))
            return err->code;
    }
}

int helper__read_entry(struct archive *a, struct archive_entry *entry, const char *what, size_t bytes_max, struct buf *text, struct error *err)
{
    if (archive_entry_filetype(entry) != AE_IFREG || archive_entry_hardlink(entry))
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is not a regular file", what);
    if (archive_entry_size(entry) > (la_int64_t)bytes_max)
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is larger than %zu bytes", what, bytes_max);
    for (;;) {
        char chunk[16384];
        la_ssize_t n = archive_read_data(a, chunk, sizeof(chunk));
        if (n < 0)
            return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to read %s: %s", what, archive_error_string(a));
        if (n == 0)
            return STATUS_OK;
        if (text->len + (size_t)n > bytes_max)
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s is larger than %zu bytes", what, bytes_max);
        buf_add(text, chunk, (size_t)n);
    }
}

int64_t helper__stored_bytes(struct archive_entry *entry)
{
    la_int64_t offset = 0, length = 0, total = 0;
    if (archive_entry_sparse_reset(entry) == 0)
        return archive_entry_size(entry);
    while (archive_entry_sparse_next(entry, &offset, &length) == ARCHIVE_OK)
        total += length; /* the library keeps them apart and within the file's size */
    return total;
}

static int read_disk_header(struct archive *a, int64_t *disk_bytes, struct error *err)
{
    uint8_t header[QCOW2_HEADER_BYTES];
    const la_ssize_t length = archive_read_data(a, header, sizeof(header));
    if (length < 0)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to read " IMAGE_DISK ": %s", archive_error_string(a));
    return qcow2__read_header(header, (size_t)length, disk_bytes, err);
}

/* Reads until all that must be there has come, but no further than `bytes_max`. */
static int find_metadata(struct archive *a, int64_t bytes_max, bool whole, struct buf *text, int64_t *disk_bytes, struct error *err)
{
    struct archive_entry *entry;
    char path[HELPER_PATH_BYTES_MAX];
    bool metadata = false, rootfs = !whole;
    for (int64_t count = 0; !metadata || !rootfs; count++) {
        int rc = archive_read_next_header(a, &entry);
        if (rc == ARCHIVE_EOF)
            return error_set(err, STATUS_INVALID_ARGUMENT, metadata ? "Image has no rootfs directory and no " IMAGE_DISK : "Metadata tarball is missing metadata.yaml");
        if (rc < ARCHIVE_WARN)
            return error_set(err, STATUS_INVALID_ARGUMENT, "The file is not a readable archive: %s", archive_error_string(a));
        if (count >= METADATA_ENTRIES_MAX)
            return error_set(err, STATUS_INVALID_ARGUMENT, "Image has more than %d entries", METADATA_ENTRIES_MAX);
        if (!helper__entry_path(archive_entry_pathname(entry), path, sizeof(path), err))
            return err->code;
        if (!rootfs && str_eq(path, IMAGE_DISK) && read_disk_header(a, disk_bytes, err))
            return err->code;
        rootfs = rootfs || *disk_bytes > 0 || str_eq(path, "rootfs") || str_prefix(path, "rootfs/");
        if (!metadata && str_eq(path, "metadata.yaml")) {
            metadata = true;
            if (helper__read_entry(a, entry, "metadata.yaml", METADATA_BYTES_MAX, text, err))
                return err->code;
        }
        if ((!metadata || !rootfs) && helper__stored_bytes(entry) > bytes_max - archive_filter_bytes(a, 0))
            return error_set(err, STATUS_INVALID_ARGUMENT, "Image has no %s within the first %lld MiB of its content: put it at the start of the archive",
                             metadata ? "rootfs directory" : "metadata.yaml", (long long)(bytes_max >> 20));
    }
    return STATUS_OK;
}

int helper__archive_metadata(int fd, int64_t file_bytes, bool whole, json_t **out, int64_t *disk_bytes, struct error *err)
{
    struct buf text = {0};
    struct archive *a = helper__archive_open(fd, NULL, err);
    *out = NULL;
    *disk_bytes = 0;
    if (!a)
        return err->code;
    const int64_t bytes_max = file_bytes > SEARCH_BYTES_MIN / SEARCH_RATIO_MAX ? file_bytes * SEARCH_RATIO_MAX : SEARCH_BYTES_MIN;
    int status = find_metadata(a, bytes_max, whole, &text, disk_bytes, err);
    if (!status)
        status = metadata_read(text.data ? text.data : "", text.len, out, err);
    buf_free(&text);
    archive_read_free(a);
    return status;
}

int helper__archive_check(int fd, struct error *err)
{
    struct archive_entry *entry;
    struct archive *a = helper__archive_open(fd, NULL, err);
    if (!a)
        return err->code;
    int status = archive_read_next_header(a, &entry) >= ARCHIVE_WARN
                     ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "The image's root file system is not a readable archive: %s", archive_error_string(a));
    if (!status && archive_entry_pathname(entry) && ova__is_descriptor(archive_entry_pathname(entry)))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The image's root file system is an OVA");
    archive_read_free(a);
    return status;
}
