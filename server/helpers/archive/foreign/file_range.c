/* See file_range.h. */
#include "file_range.h"

#include "lzop.h"
#include "server/helpers/archive/compression.h"
#include "server/helpers/archive/images/qcow2.h"
#include "server/helpers/archive/images/qemu_img.h"
#include <archive_entry.h>
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { HOLE_BYTES = 4096, SPACE_CHECK_BYTES = 32 << 20, COPY_BYTES = 256 << 10 };

bool file_range__holds(const struct file_range *range, uint64_t at, uint64_t bytes)
{
    return at <= (uint64_t)range->length && bytes <= (uint64_t)range->length - at;
}

bool file_range__read(const struct file_range *range, uint64_t at, void *out, size_t bytes)
{
    return file_range__holds(range, at, bytes) &&
           pread(range->fd, out, bytes, range->offset + (int64_t)at) == (ssize_t)bytes;
}

void file_range__read_sector(const struct file_range *range, uint8_t sector[DISK_SECTOR_BYTES])
{
    memset(sector, 0, DISK_SECTOR_BYTES);
    file_range__read(range, 0, sector, range->length < DISK_SECTOR_BYTES ? (size_t)range->length : DISK_SECTOR_BYTES);
}

uint64_t number__little(const void *at, size_t bytes)
{
    uint64_t number = 0;
    while (bytes-- > 0) {
        number = number << 8 | ((const uint8_t *)at)[bytes];
    }
    return number;
}

uint64_t number__big(const void *at, size_t bytes)
{
    uint64_t number = 0;
    for (size_t i = 0; i < bytes; i++) {
        number = number << 8 | ((const uint8_t *)at)[i];
    }
    return number;
}

void number__put_little(void *at, size_t bytes, uint64_t number)
{
    for (size_t i = 0; i < bytes; i++, number >>= 8) {
        ((uint8_t *)at)[i] = (uint8_t)number;
    }
}

/* ---- as an archive ---- */

static la_int64_t skip_bytes(struct archive *archive, void *ud, la_int64_t wanted)
{
    struct file_range *rest = &((struct range_reader *)ud)->rest;
    const int64_t bytes = wanted < rest->length ? wanted : rest->length;
    rest->offset += bytes;
    rest->length -= bytes;
    return bytes;
}

static la_ssize_t read_block(struct archive *archive, void *ud, const void **block)
{
    struct range_reader *reader = ud;
    const size_t bytes =
        reader->rest.length < (int64_t)sizeof reader->block ? (size_t)reader->rest.length : sizeof reader->block;
    if (!file_range__read(&reader->rest, 0, reader->block, bytes)) {
        archive_set_error(archive, EIO, "Failed to read the file");
        return ARCHIVE_FATAL;
    }
    *block = reader->block;
    return (la_ssize_t)skip_bytes(archive, ud, (la_int64_t)bytes);
}

static int refuse_damaged(struct archive *archive, struct error *err)
{
    const char *why = archive_error_string(archive);
    return error_set(err, STATUS_INVALID_ARGUMENT, "The file is truncated or damaged: %s",
                     why != NULL ? why : "it cannot be decompressed");
}

static int open_source(struct range_reader *reader, const struct file_range *range)
{
    if (reader->lzop != NULL) {
        return archive_read_open(reader->archive, reader->lzop, NULL, lzop__read, NULL);
    }
    if (helper__gunzip_open_part(range->fd, range->offset, range->length, &reader->gunzip)) {
        return archive_read_open(reader->archive, reader->gunzip, NULL, helper__gunzip_read, NULL);
    }
    return archive_read_open2(reader->archive, reader, NULL, read_block, skip_bytes, NULL);
}

int range_reader__open(struct range_reader *reader, const struct file_range *range, bool tar, struct error *err)
{
    struct archive_entry *entry = NULL;
    struct archive *archive = reader->archive = archive_read_new();
    reader->rest = *range;
    reader->gunzip = NULL;
    reader->lzop = lzop__open(range);
    if (archive == NULL) {
        core_oom();
    }
    if (((tar ? archive_read_support_format_tar : archive_read_support_format_raw)(archive) |
         archive_read_support_filter_bzip2(archive) | archive_read_support_filter_xz(archive) |
         archive_read_support_filter_zstd(archive) | archive_read_support_filter_lz4(archive)) != ARCHIVE_OK) {
        return error_set(err, STATUS_INTERNAL, "libarchive lacks a compression format");
    }
    if (open_source(reader, range) != ARCHIVE_OK || (!tar && archive_read_next_header(archive, &entry) != ARCHIVE_OK)) {
        return refuse_damaged(archive, err);
    }
    return STATUS_OK;
}

int range_reader__read(struct range_reader *reader, void *out, size_t bytes, size_t *got, struct error *err)
{
    const la_ssize_t count = bytes > 0 ? archive_read_data(reader->archive, out, bytes) : 0;
    *got = count > 0 ? (size_t)count : 0;
    return count >= 0 ? STATUS_OK : refuse_damaged(reader->archive, err);
}

void range_reader__close(struct range_reader *reader)
{
    archive_read_free(reader->archive);
    helper__gunzip_close(reader->gunzip, false, ERROR_IGNORED);
    lzop__close(reader->lzop);
}

/* ---- appending ---- */

static struct file_range begin_range(int fd)
{
    struct stat st; /* lseek() would disturb the reader of a gzip file */
    const int known = fstat(fd, &st);
    covey_assert(known == 0);
    return (struct file_range){fd, (st.st_size + HOLE_BYTES - 1) / HOLE_BYTES * HOLE_BYTES, 0};
}

static bool is_zero(const uint8_t *data, size_t bytes)
{
    return data[0] == 0 && memcmp(data, data + 1, bytes - 1) == 0;
}

static int check_length(int64_t at, int64_t bytes, struct error *err)
{
    if (at < 0 || at > DISK_BYTES_MAX - bytes) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The file expands to more than %d TiB",
                         (int)(DISK_BYTES_MAX >> 40));
    }
    return STATUS_OK;
}

static int write_block(struct file_range *range, int64_t at, const uint8_t *data, size_t bytes, struct error *err)
{
    static size_t unchecked;
    if (check_length(at, (int64_t)bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    range->length = at + (int64_t)bytes;
    if (bytes == 0 || is_zero(data, bytes)) {
        return STATUS_OK;
    }
    errno = ENOSPC; /* for a short write */
    if (pwrite(range->fd, data, bytes, range->offset + at) != (ssize_t)bytes) {
        return error_errno(err, errno, "Failed to unpack the file");
    }
    unchecked = unchecked < SPACE_CHECK_BYTES ? unchecked + bytes : 0;
    return unchecked == 0 ? qemu_img__check_space(range->fd, err) : STATUS_OK;
}

static int end_range(const struct file_range *range, struct error *err)
{
    return ftruncate(range->fd, range->offset + range->length) == 0
               ? STATUS_OK
               : error_errno(err, errno, "Failed to unpack the file");
}

int file_range__extract(int fd, struct archive *archive, int64_t bytes, struct file_range *out, struct error *err)
{
    const void *block = NULL;
    size_t length = 0;
    la_int64_t at = 0;
    *out = begin_range(fd);
    for (int code; (code = archive_read_data_block(archive, &block, &length, &at)) != ARCHIVE_EOF;) {
        if (code < ARCHIVE_WARN) {
            return refuse_damaged(archive, err);
        }
        if (write_block(out, at, block, length, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    out->length = out->length > bytes ? out->length : bytes;
    return check_length(out->length, 0, err) == STATUS_OK ? end_range(out, err) : (int)err->code;
}

int file_range__decompress(struct file_range *range, struct error *err)
{
    uint8_t sector[DISK_SECTOR_BYTES];
    struct range_reader reader;
    file_range__read_sector(range, sector);
    const struct disk_signature *signature = disk_signature_find(sector);
    if (signature == NULL || signature->kind != DISK_FILE_COMPRESSED) {
        return STATUS_OK;
    }
    int status = range_reader__open(&reader, range, false, err);
    if (status == STATUS_OK) {
        status = file_range__extract(range->fd, reader.archive, 0, range, err);
    }
    range_reader__close(&reader);
    return status;
}

int file_range__join(struct file_range *whole, const struct file_range *part, struct error *err)
{
    static uint8_t block[COPY_BYTES];
    if (whole->length == 0) {
        *whole = begin_range(part->fd);
    }
    for (int64_t at = 0; at < part->length; at += COPY_BYTES) {
        const size_t bytes = part->length - at < COPY_BYTES ? (size_t)(part->length - at) : COPY_BYTES;
        if (!file_range__read(part, (uint64_t)at, block, bytes)) {
            return error_set(err, STATUS_INTERNAL, "Failed to read the file");
        }
        if (write_block(whole, whole->length, block, bytes, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return end_range(whole, err);
}
