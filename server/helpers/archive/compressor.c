/* Compresses a backup or an image. A child without privileges reads the tar archive from a pipe, and writes the result
 * to a file or another pipe. It has no memory limit, because the algorithm's memory use depends only on the setting. */
#include "archive_io.h"
#include "server/helpers/common/confine.h"
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>
#include <zstd.h>

enum {
    BLOCK_BYTES = 256 << 10,
    CHECK_BYTES = 8 << 20, /* written between two checks of the disk */
    LONG_WINDOW_LOG = 27,  /* of zstd; the largest window that decompressors accept by default */
};
#define FREE_BYTES_MIN (INT64_C(128) << 20) /* kept free, because the database may be on the same disk */

struct compressor_result {
    int status;
    struct error err;
};

struct sink {
    int file;
    bool is_regular;  /* otherwise it is a pipe */
    const char *what; /* "backup" or "image" */
    int64_t unchecked;
    struct error err; /* why writing to the file failed */
};

/* How much may still be written to the file system of `file`. */
static int64_t usable_bytes(int file)
{
    struct statvfs disk;
    return fstatvfs(file, &disk) == 0 ? (int64_t)(disk.f_bavail * disk.f_frsize) - FREE_BYTES_MIN : INT64_MAX;
}

static int check_file(struct sink *sink, size_t more)
{
    struct stat st;
    sink->unchecked += (int64_t)more;
    if (!sink->is_regular || sink->unchecked < CHECK_BYTES) {
        return STATUS_OK;
    }
    sink->unchecked = 0;
    if (fstat(sink->file, &st) == 0 && st.st_nlink == 0) {
        return error_set(&sink->err, STATUS_CANCELLED, "The %s was cancelled", sink->what);
    }
    if (usable_bytes(sink->file) < 0) {
        return error_set(&sink->err, STATUS_RESOURCE_EXHAUSTED, "No space left for the %s", sink->what);
    }
    return STATUS_OK;
}

static int write_sink(struct sink *sink, const void *data, size_t len)
{
    if (check_file(sink, len) != STATUS_OK || helper__write_all(sink->file, data, len) == 0) {
        return (int)sink->err.code;
    }
    if (errno == ENOSPC || errno == EDQUOT) {
        return error_set(&sink->err, STATUS_RESOURCE_EXHAUSTED, "No space left for the %s", sink->what);
    }
    return error_set(&sink->err, errno == EPIPE ? STATUS_UNAVAILABLE : STATUS_INTERNAL, "Failed to write the %s: %s",
                     sink->what, strerror(errno));
}

static la_ssize_t write_block(struct archive *archive, void *ud, const void *data, size_t len)
{
    struct sink *sink = ud;
    if (write_sink(sink, data, len) != STATUS_OK) {
        archive_set_error(archive, EIO, "%s", sink->err.text);
        return -1;
    }
    return (la_ssize_t)len;
}

static int add_filter(struct archive *archive, const json_t *setting, struct error *err)
{
    static const struct {
        const char *name;
        int (*add)(struct archive *archive);
    } filters[] = {{"none", archive_write_add_filter_none},   {"gzip", archive_write_add_filter_gzip},
                   {"bzip2", archive_write_add_filter_bzip2}, {"xz", archive_write_add_filter_xz},
                   {"lzma", archive_write_add_filter_lzma},   {"lz4", archive_write_add_filter_lz4}};
    const char *name = helper__text(setting, "filter"), *level = helper__text(setting, "level"),
               *threads = helper__text(setting, "threads");
    int rc = ARCHIVE_FATAL;
    for (size_t i = 0; i < countof(filters); i++) {
        rc = str_eq(filters[i].name, name) ? filters[i].add(archive) : rc;
    }
    if (rc == ARCHIVE_OK && *level) {
        rc = archive_write_set_filter_option(archive, NULL, "compression-level", level);
    }
    if (rc != ARCHIVE_OK) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "This member cannot compress with %s", name);
    }
    /* Not every filter and version of the library has these options, and the result is valid without them. */
    if (*threads) {
        archive_write_set_filter_option(archive, NULL, "threads", threads);
    }
    if (str_eq(name, "gzip")) {
        archive_write_set_filter_option(archive, NULL, "timestamp", NULL); /* equal files give equal images */
    }
    return STATUS_OK;
}

static int compress_stream(const json_t *setting, int stream, struct sink *sink, struct error *err)
{
    static char data[BLOCK_BYTES];
    struct archive *archive = archive_write_new();
    struct archive_entry *entry = archive_entry_new();
    if (!archive || !entry) {
        core_oom();
    }
    archive_entry_set_filetype(entry, AE_IFREG);
    int status = add_filter(archive, setting, err);
    bool ok = status == STATUS_OK && archive_write_set_format_raw(archive) == ARCHIVE_OK &&
              archive_write_set_bytes_per_block(archive, BLOCK_BYTES) == ARCHIVE_OK &&
              archive_write_set_bytes_in_last_block(archive, 1) == ARCHIVE_OK &&
              archive_write_open(archive, sink, NULL, write_block, NULL) == ARCHIVE_OK &&
              archive_write_header(archive, entry) == ARCHIVE_OK;
    for (ssize_t n = 1; ok && n != 0;) {
        n = read(stream, data, sizeof(data));
        ok = n >= 0 ? archive_write_data(archive, data, (size_t)n) == n : errno == EINTR;
    }
    if (status == STATUS_OK && (!ok || archive_write_close(archive) != ARCHIVE_OK)) {
        status =
            error_set(err, STATUS_INTERNAL, "Failed to compress the %s: %s", sink->what, archive_error_string(archive));
    }
    archive_entry_free(entry);
    archive_write_free(archive);
    return status;
}

/* Returns the library's result for the checksum. The file is valid without the other parameters. */
static size_t set_zstd_parameters(ZSTD_CCtx *context, const json_t *setting)
{
    int64_t number = 0;
    if (parse_i64(helper__text(setting, "level"), 0, INT32_MAX, &number) == 0) {
        ZSTD_CCtx_setParameter(context, ZSTD_c_compressionLevel, (int)number);
    }
    if (parse_i64(helper__text(setting, "threads"), 0, INT32_MAX, &number) == 0) {
        ZSTD_CCtx_setParameter(context, ZSTD_c_nbWorkers, (int)(number > 0 ? number : sysconf(_SC_NPROCESSORS_ONLN)));
    }
    if (json_is_true(json_object_get(setting, "long"))) {
        ZSTD_CCtx_setParameter(context, ZSTD_c_windowLog, LONG_WINDOW_LOG);
    }
    return ZSTD_CCtx_setParameter(context, ZSTD_c_checksumFlag, 1);
}

/* An empty block ends the frame. */
static int write_zstd_block(ZSTD_CCtx *context, ZSTD_inBuffer block, struct sink *sink, struct error *err)
{
    static char data[BLOCK_BYTES];
    const bool ends = block.size == 0;
    for (size_t unwritten = 1; ends ? unwritten > 0 : block.pos < block.size;) {
        ZSTD_outBuffer out = {data, sizeof(data), 0};
        unwritten = ZSTD_compressStream2(context, &out, &block, ends ? ZSTD_e_end : ZSTD_e_continue);
        if (ZSTD_isError(unwritten)) {
            return error_set(err, STATUS_INTERNAL, "Failed to compress the %s: %s", sink->what,
                             ZSTD_getErrorName(unwritten));
        }
        if (write_sink(sink, data, out.pos) != STATUS_OK) {
            return (int)sink->err.code;
        }
    }
    return STATUS_OK;
}

/* libarchive 3.6 cannot add a checksum to a zstd frame. */
static int compress_zstd(const json_t *setting, int stream, struct sink *sink, struct error *err)
{
    static char data[BLOCK_BYTES];
    ZSTD_CCtx *context = ZSTD_createCCtx();
    if (context == NULL) {
        core_oom();
    }
    int status = STATUS_OK;
    if (ZSTD_isError(set_zstd_parameters(context, setting))) {
        status = error_set(err, STATUS_INTERNAL, "Failed to enable the checksum of the %s", sink->what);
    }
    for (ssize_t n = 1; status == STATUS_OK && n != 0;) {
        n = read(stream, data, sizeof(data));
        if (n >= 0) {
            status = write_zstd_block(context, (ZSTD_inBuffer){data, (size_t)n, 0}, sink, err);
        } else if (errno != EINTR) {
            status = error_errno(err, errno, "Failed to read the %s", sink->what);
        }
    }
    ZSTD_freeCCtx(context);
    return status;
}

/* A squashfs is not written in order, so it is built in the temporary file `scratch` first. */
static int compress_squashfs(const json_t *setting, int stream, int scratch, struct sink *sink, struct error *err)
{
    static char data[BLOCK_BYTES];
    if (helper__squashfs_write(stream, scratch, usable_bytes(scratch), helper__text(setting, "threads"), err)) {
        return (int)err->code;
    }
    for (ssize_t n; (n = read(scratch, data, sizeof(data))) != 0;) {
        if (n < 0) {
            return error_errno(err, errno, "Failed to read the squashfs");
        }
        if (write_sink(sink, data, (size_t)n) != STATUS_OK) {
            return (int)sink->err.code;
        }
    }
    return STATUS_OK;
}

static int run_child(const json_t *setting, int stream, struct sink *sink, struct error *err)
{
    const bool squashfs = str_eq(helper__text(setting, "filter"), "squashfs");
    const int scratch = squashfs ? open(helper__text(setting, "scratch"), O_TMPFILE | O_RDWR | O_CLOEXEC, 0600) : -1;
    if (squashfs && (scratch < 0 || fchmod(scratch, 0666) < 0)) { /* it has no name; the program reopens it */
        return error_errno(err, errno, "Failed to create a temporary file for the %s", sink->what);
    }
    if (helper__limit(-1, 0, err) != STATUS_OK || helper__give_up_rights(err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    if (squashfs) {
        status = compress_squashfs(setting, stream, scratch, sink, err);
    } else if (str_eq(helper__text(setting, "filter"), "zstd")) {
        status = compress_zstd(setting, stream, sink, err);
    } else {
        status = compress_stream(setting, stream, sink, err);
    }
    if (sink->err.code != STATUS_OK) {
        *err = sink->err;
        return (int)err->code;
    }
    if (status == STATUS_OK && sink->is_regular && fsync(sink->file) < 0) {
        return error_errno(err, errno, "Failed to write the %s to disk", sink->what);
    }
    return status;
}

int helper__compressor_begin(const json_t *setting, int file, const char *what, struct compressor *out,
                             struct error *err)
{
    int stream[2], answer[2];
    struct stat st;
    if (fstat(file, &st) < 0 || pipe2(stream, O_CLOEXEC) < 0 || pipe2(answer, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    *out = (struct compressor){.pid = fork(), .stream = stream[1], .answer = answer[0]};
    if (out->pid == 0) {
        struct compressor_result outcome = {.err = ERROR_INIT};
        struct sink sink = {.file = file, .is_regular = S_ISREG(st.st_mode), .what = what, .err = ERROR_INIT};
        close(stream[1]);
        outcome.status = run_child(setting, stream[0], &sink, &outcome.err);
        _exit(helper__write_all(answer[1], &outcome, sizeof(outcome)) == 0 ? 0 : 1);
    }
    close(stream[0]);
    close(answer[1]);
    return out->pid > 0 ? STATUS_OK : error_errno(err, errno, "Failed to fork");
}

int helper__compressor_end(struct compressor *compressor, int status, struct error *err)
{
    struct compressor_result outcome = {.status = STATUS_INTERNAL, .err = ERROR_INIT};
    close(compressor->stream);
    if (read(compressor->answer, &outcome, sizeof(outcome)) != (ssize_t)sizeof(outcome)) {
        outcome.status = error_set(&outcome.err, STATUS_INTERNAL, "The compressing process was killed");
    }
    close(compressor->answer);
    while (waitpid(compressor->pid, NULL, 0) < 0 && errno == EINTR) {
    }
    if (outcome.status && (!status || status == STATUS_UNAVAILABLE)) {
        *err = outcome.err;
        return outcome.status;
    }
    return status;
}
