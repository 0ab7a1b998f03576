/* See shifted_backup.h. Runs on untrusted input, in a confined child. */
#include "shifted_backup.h"

#include "backup_format.h"
#include <errno.h>

static const char *reason_of(struct archive *archive)
{
    return archive_error_string(archive) != NULL ? archive_error_string(archive) : "it is truncated";
}

/* Passes the current block to `records`, up to the position `end`. Only headers are copied. */
static void record_until(struct shifted_backup *backup, int64_t end)
{
    const int64_t wanted = end - backup->records.kept_position - (int64_t)backup->records.kept.len;
    if (wanted <= 0 || backup->unrecorded_size == 0) {
        return;
    }
    const size_t size = (uint64_t)wanted < backup->unrecorded_size ? (size_t)wanted : backup->unrecorded_size;
    if (backup->records.header_position < 0) {
        pax_records_skip(&backup->records, size);
    } else {
        pax_records_add(&backup->records, backup->unrecorded, size);
    }
    backup->unrecorded += size;
    backup->unrecorded_size -= size;
}

static la_ssize_t read_block(struct archive *tar, void *ud, const void **block)
{
    struct shifted_backup *backup = ud;
    size_t size = 0;
    la_int64_t offset = 0;
    record_until(backup, INT64_MAX);
    const int code = archive_read_data_block(backup->bytes, block, &size, &offset);
    if (code == ARCHIVE_EOF) {
        return 0;
    }
    if (code != ARCHIVE_OK) {
        archive_set_error(tar, EIO, "%s", reason_of(backup->bytes));
        return ARCHIVE_FATAL;
    }
    backup->unrecorded = *block;
    backup->unrecorded_size = size;
    return (la_ssize_t)size;
}

struct archive *shifted_backup_open(struct shifted_backup *backup, struct archive *bytes, const char **reason)
{
    struct archive_entry *whole = NULL;
    backup->bytes = bytes;
    backup->tar = archive_read_new();
    if (backup->tar == NULL) {
        core_oom();
    }
    if (archive_read_next_header(bytes, &whole) != ARCHIVE_OK) {
        *reason = reason_of(bytes);
        return NULL;
    }
    if (archive_read_support_format_tar(backup->tar) != ARCHIVE_OK ||
        archive_read_open(backup->tar, backup, NULL, read_block, NULL) != ARCHIVE_OK) {
        *reason = reason_of(backup->tar);
        return NULL;
    }
    return backup->tar;
}

int shifted_backup_next(struct shifted_backup *backup, struct archive_entry **entry)
{
    /* This passes the rest of the entry before, so that the position is that of the header. */
    if (archive_file_count(backup->tar) > 0 && archive_read_data_skip(backup->tar) < ARCHIVE_WARN) {
        return ARCHIVE_FATAL;
    }
    record_until(backup, archive_filter_bytes(backup->tar, 0));
    backup->records.header_position = archive_filter_bytes(backup->tar, 0);
    const int code = archive_read_next_header(backup->tar, entry);
    record_until(backup, archive_filter_bytes(backup->tar, 0));
    for (int is_default = 0; is_default <= 1 && (code == ARCHIVE_OK || code == ARCHIVE_WARN); is_default++) {
        size_t size = 0;
        const char *acl =
            pax_records_find_acl(&backup->records, archive_filter_bytes(backup->tar, 0), is_default, &size);
        if (acl != NULL) {
            helper__add_acl(*entry, is_default, acl, size, &(struct id_ranges){0});
        }
    }
    backup->records.header_position = -1;
    return code;
}

void shifted_backup_close(struct shifted_backup *backup)
{
    archive_read_free(backup->tar);
    archive_read_free(backup->bytes);
    buf_free(&backup->records.kept);
}
