/* `backup-join`: writes the backups of an instance and of its own volumes as one file, with the layout of
 * server/model/backups/carried.h. The files are untrusted, so a child without privileges reads each. */
#include "backup_format.h"
#include "proto/core/cleanup.h"
#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/commands.h"
#include "server/lib/yaml/yaml_json.h"
#include "server/model/backups/carried.h"
#include "tar_part.h"
#include <errno.h>
#include <fcntl.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>

enum {
    END_BYTES = 1024,           /* the zeros that end a tar archive */
    INDEX_BYTES_MAX = 16 << 20, /* the limit of backup_index.c */
    BLOCK_BYTES = 256 << 10,
};
#define TOP "backup/"

struct joining {
    const json_t *list; /* for the instance's index */
    size_t number;      /* of the volume that is being read; 0 for the instance */
    int archive, stream;
    struct archive *in, *out;
};

static int fail_writing(const struct joining *work, struct error *err)
{
    return error_set(err, STATUS_UNAVAILABLE, "Failed to write the export: %s", archive_error_string(work->out));
}

static int fail_reading(const struct joining *work, struct error *err)
{
    return error_set(err, STATUS_DATA_LOSS, "The backup is damaged: %s", archive_error_string(work->in));
}

/* The index keeps its text, because the YAML reader does not preserve the types that LXD expects. */
static int copy_index(const struct joining *work, struct archive_entry *entry, struct error *err)
{
    AUTO(buf_free) struct buf text = {}, more = {};
    json_auto_t *addition = json_pack("{s:O}", CARRIED_KEY, work->list);
    if (helper__read_entry(work->in, entry, BACKUP_INDEX, INDEX_BYTES_MAX, &text, err) != STATUS_OK ||
        yaml_write_file(addition, BACKUP_INDEX, INDEX_BYTES_MAX - text.len, &more, err) != STATUS_OK) {
        return (int)err->code;
    }
    buf_add(&text, more.data, more.len);
    archive_entry_set_size(entry, (la_int64_t)text.len);
    if (archive_write_header(work->out, entry) < ARCHIVE_WARN ||
        archive_write_data(work->out, text.data, text.len) != (la_ssize_t)text.len) {
        return fail_writing(work, err);
    }
    return STATUS_OK;
}

/* The writer leaves out the holes that the entry lists. */
static int copy_content(const struct joining *work, struct archive_entry *entry, struct error *err)
{
    static char block[BLOCK_BYTES];
    la_ssize_t count = 0;
    if (archive_write_header(work->out, entry) < ARCHIVE_WARN) {
        return fail_writing(work, err);
    }
    int64_t left = archive_entry_size(entry);
    for (; (count = archive_read_data(work->in, block, sizeof block)) > 0; left -= count) {
        if (archive_write_data(work->out, block, (size_t)count) != count) {
            return fail_writing(work, err);
        }
    }
    if (count < 0) {
        return fail_reading(work, err);
    }
    memset(block, 0, left < BLOCK_BYTES ? (size_t)(left > 0 ? left : 0) : BLOCK_BYTES);
    for (; left > 0; left -= count) { /* the reader does not return a hole at the end */
        count = archive_write_data(work->out, block, left < BLOCK_BYTES ? (size_t)left : BLOCK_BYTES);
        if (count <= 0) {
            return fail_writing(work, err);
        }
    }
    return STATUS_OK;
}

static int move_name(const struct joining *work, struct archive_entry *entry, const char *name,
                     void (*set)(struct archive_entry *, const char *), struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    if (helper__entry_path(name, path, sizeof path, err) == NULL) {
        return (int)err->code;
    }
    if (!str_prefix(path, TOP "volume")) {
        return error_set(err, STATUS_DATA_LOSS, "The backup has a link to a file outside its volume: \"%.200s\"", path);
    }
    AUTO(free_memory) char *moved = xasprintf(CARRIED_DIRECTORY "%zu/%s", work->number, path + strlen(TOP));
    set(entry, moved);
    return STATUS_OK;
}

static int copy_entry(const struct joining *work, struct archive_entry *entry, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    const char *link = archive_entry_hardlink(entry);
    if (helper__entry_path(archive_entry_pathname(entry), path, sizeof path, err) == NULL) {
        return (int)err->code;
    }
    if (work->number == 0) {
        return str_eq(path, BACKUP_INDEX) ? copy_index(work, entry, err) : copy_content(work, entry, err);
    }
    if (!str_prefix(path, TOP "volume")) {
        return STATUS_OK; /* the list has what the volume's index says */
    }
    if ((link != NULL && move_name(work, entry, link, archive_entry_copy_hardlink, err) != STATUS_OK) ||
        move_name(work, entry, path, archive_entry_copy_pathname, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_content(work, entry, err);
}

static int copy_entries(const struct joining *work, struct error *err)
{
    struct archive_entry *entry = NULL;
    int rc = ARCHIVE_OK;
    while ((rc = archive_read_next_header(work->in, &entry)) == ARCHIVE_OK || rc == ARCHIVE_WARN) {
        if (copy_entry(work, entry, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (rc != ARCHIVE_EOF) {
        return fail_reading(work, err);
    }
    return helper__archive_is_cut(work->in) ? error_set(err, STATUS_DATA_LOSS, "The backup is incomplete") : STATUS_OK;
}

static int copy_archive(void *ud, json_t *, struct error *err)
{
    struct joining *work = ud;
    struct gunzip *gunzip = NULL; /* verifies the checksum */
    struct part *part = NULL;
    work->in = helper__archive_open(work->archive, &gunzip, err);
    work->out = archive_write_new();
    if (work->out == NULL) {
        core_oom();
    }
    int status = work->in != NULL ? STATUS_OK : (int)err->code;
    if (status == STATUS_OK && (archive_write_set_format_pax(work->out) != ARCHIVE_OK ||
                                archive_write_set_options(work->out, "xattrheader=SCHILY") != ARCHIVE_OK ||
                                helper__part_open(work->out, work->stream, &part) != ARCHIVE_OK)) {
        status = fail_writing(work, err);
    }
    if (status == STATUS_OK) {
        status = copy_entries(work, err);
    }
    if (status == STATUS_OK && helper__part_close(work->out, part) != ARCHIVE_OK) {
        status = fail_writing(work, err);
    }
    if (status != STATUS_OK) { /* or the library would complete the file with zeros */
        archive_write_fail(work->out);
    }
    archive_write_free(work->out);
    free(part);
    archive_read_free(work->in);
    if (status != STATUS_OK) {
        helper__gunzip_close(gunzip, false, ERROR_IGNORED);
        return status;
    }
    return helper__gunzip_close(gunzip, true, err);
}

static int copy_confined(void *ud, int archive, struct error *err)
{
    const struct confined nothing = {.uid = -1, .gid = -1, .folder = -1};
    json_auto_t *unused = json_object();
    ((struct joining *)ud)->archive = archive;
    return helper__query_confined(&nothing, copy_archive, ud, unused, err);
}

static int copy_files(const json_t *in, int stream, struct error *err)
{
    static const char end[END_BYTES];
    const json_t *paths = json_object_get(in, "parts");
    struct joining work = {.list = json_object_get(in, "list"), .stream = stream};
    for (; work.number < json_array_size(paths); work.number++) {
        AUTO(close_descriptor)
        int file = open(json_string_value(json_array_get(paths, work.number)), O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
        if (file < 0) {
            return error_errno(err, errno, "Failed to open the backup");
        }
        if (helper__with_tar(file, true, copy_confined, &work, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return helper__write_all(stream, end, sizeof end) == 0
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "Failed to finish the export");
}

/* Input: "file" (an existing file to fill), "compression" (compressor.c), "parts" (the paths of the instance's backup,
 * and then of those of the volumes) and "list" (one entry for each volume). */
int helper__backup_join(const json_t *in, json_t *, struct error *err)
{
    struct compressor compressor = {};
    AUTO(close_descriptor) int file = open(helper__text(in, "file"), O_WRONLY | O_CLOEXEC | O_NOFOLLOW);
    if (file < 0) {
        return error_errno(err, errno, "Failed to open the export");
    }
    if (helper__compressor_begin(json_object_get(in, "compression"), file, "backup", &compressor, err) != STATUS_OK) {
        return (int)err->code;
    }
    setlocale(LC_CTYPE, "C.UTF-8"); /* as when the parts were written */
    return helper__compressor_end(&compressor, copy_files(in, compressor.stream, err), err);
}
