/* Restores the volumes that a registered record describes, into a pool or as an archive. See records.h. */
#include "records.h"

#include "proto/core/json_text.h"
#include "server/agent/system/host_context.h"
#include "server/helpers/common/file_locks.h"
#include "server/model/storage/compression.h"
#include <stdlib.h>

#define GONE "This member does not have the backup's record any more"

struct counting {
    const char *id;
    int64_t counted_bytes;
};

static int count_bytes(void *ud, const struct restic_progress *progress, struct error *err)
{
    struct counting *in = ud;
    const int64_t more = progress->bytes > in->counted_bytes ? progress->bytes - in->counted_bytes : 0;
    int64_t total = 0;
    in->counted_bytes += more;
    return restic_upload_progress(in->id, more, &total) ? STATUS_OK
                                                        : error_set(err, STATUS_CANCELLED, "The restore was cancelled");
}

static int fill_from(struct host *host, const struct restic_upload *upload, const struct restic_filling *filling,
                     const char *base, struct error *err)
{
    const json_t *volume = restic_record_volume(upload->record, filling->prefix);
    if (volume == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup lacks %.200s", filling->prefix);
    }
    if (filling->base != NULL && base == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The previous volume was not restored from this record");
    }
    const struct restic_job job = {
        .repository = upload->repository,
        .command = "restic-restore",
        .in = json_pack("{s:O?, s:s, s:s, s:s?, s:s, s:o, s:O?, s:b}", "flagged",
                        json_object_get(upload->record, "flagged"), "snapshot", json_text(upload->record, "snapshot"),
                        "prefix", filling->prefix, "base", base, "volume", filling->folder, "ids",
                        id_ranges_json(filling->ids), "disk_bytes", json_object_get(volume, "disk_bytes"), "only_disk",
                        filling->block && json_is_true(json_object_get(volume, "machine"))),
        .watch = count_bytes,
        .ud = &(struct counting){filling->id, 0}};
    if (job.in == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", filling->folder);
    }
    json_t *answer = NULL;
    json_object_set(job.in, "disks", json_object_get(upload->record, "disks"));
    json_object_set(job.in, "sparse", json_object_get(upload->record, "sparse"));
    json_object_set_new(job.in, "privileged", json_boolean(filling->privileged));
    const int status = restic_run(host, &job, &answer, err);
    *filling->omitted |= (unsigned)json_integer_value(json_object_get(answer, "omitted"));
    json_decref(answer);
    return status;
}

int restic_fill(struct host *host, const struct restic_filling *filling, struct error *err)
{
    struct restic_upload upload;
    if (!restic_upload_open(filling->id, &upload)) {
        return error_set(err, STATUS_NOT_FOUND, GONE);
    }
    char *base = filling->base != NULL ? restic_upload_prefix(filling->id, filling->base) : NULL;
    const int status = fill_from(host, &upload, filling, base, err);
    if (status == STATUS_OK && filling->volume != NULL) {
        restic_upload_note(filling->id, filling->volume, filling->prefix);
    }
    free(base);
    restic_upload_close(&upload);
    return status;
}

/* ---- export ---- */

static int watch_export(void *ud, const struct restic_progress *progress, struct error *err)
{
    const struct restic_export *export = ud;
    return export->is_wanted(export->ud) ? STATUS_OK : error_set(err, STATUS_CANCELLED, "The export was interrupted");
}

/* The input of `covey-archive backup`, which restores each volume over the previous one before it packs it. */
static json_t *export_request(const struct host *host, const json_t *record, const struct restic_export *export,
                              const char *scratch, const struct compression *compression)
{
    json_t *in = json_deep_copy(record), *volume = NULL;
    char *backups = xasprintf("%s/backups", host->state_dir);
    const char *base = "";
    size_t i = 0;
    json_array_foreach(json_object_get(in, "volumes"), i, volume)
    {
        json_object_update_new(volume, json_pack("{s:s, s:s}", "volume", scratch, "base", base));
        base = json_text(volume, "prefix");
    }
    json_object_update_new(in, json_pack("{s:s, s:o, s:I}", "file", export->file, "compression",
                                         compression_json(compression, backups), "size", (json_int_t)host->map.size));
    json_object_set_new(in, "free_bytes_min", json_integer(IMAGE_FREE_BYTES_MIN));
    free(backups);
    return in;
}

int restic_export(struct host *host, const struct restic_export *export, struct error *err)
{
    struct compression compression;
    struct restic_upload upload;
    struct error cleaning = ERROR_INIT;
    if (compression_read(export->compression, &compression, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!restic_upload_open(export->id, &upload)) {
        return error_set(err, STATUS_NOT_FOUND, GONE);
    }
    char *scratch = xasprintf("%s.volume", export->file);
    int status = dir_make(scratch, 0700, err);
    if (status == STATUS_OK) {
        const struct restic_job job = {.repository = upload.repository,
                                       .command = "backup",
                                       .in = export_request(host, upload.record, export, scratch, &compression),
                                       .watch = watch_export,
                                       .ud = (void *)export};
        status = restic_run(host, &job, NULL, err);
    }
    if (file_locks_remove_all(scratch, &cleaning) != STATUS_OK) {
        log_warn("restic.export", "error=\"%s\"", cleaning.text); /* the next start removes it */
    }
    free(scratch);
    restic_upload_close(&upload);
    return status;
}
