/* Sends a member's file to a bucket. The leader directs the multipart upload, so it can discard
 * the parts if the member dies. The data goes from the member to the bucket. See bucket.h. */
#include "bucket.h"

#include "backups.h"
#include "proto/core/json_text.h"
#include "server/cluster/agents.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static int check_wanted(struct op *op, struct error *err)
{
    return op_cancelled(op) ? error_set(err, STATUS_CANCELLED, "The backup was cancelled") : leads_still(err);
}

/* Sends the next parts, and appends their ETags to `etags`. */
static int send_part(const struct upload *upload, json_t *command, json_t *etags, int64_t *size, bool *last,
                     struct error *err)
{
    Covey__Internal__V1__UploadBackupPartRequest request = COVEY__INTERNAL__V1__UPLOAD_BACKUP_PART_REQUEST__INIT;
    Covey__Internal__V1__UploadBackupPartResponse *part = NULL;
    struct arena arena;
    arena_init(&arena);
    json_object_set_new(command, "number", json_integer((json_int_t)json_array_size(etags) + 1));
    request.id = (char *)upload->file;
    request.command = json_dumps(command, JSON_COMPACT);
    const int status = agent_upload_backup_part(to_agent_as_leader(upload->member, &arena, -1), &request, &part, err);
    if (status == STATUS_OK) {
        for (char *rest = arena_strdup(&arena, part->etag); rest != NULL;) {
            json_array_append_new(etags, json_string(strsep(&rest, "\n")));
        }
        *size = part->bytes;
        *last = part->last;
    }
    free(request.command);
    arena_clear(&arena);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "%s", upload->bucket->label);
}

static int send_parts(const struct upload *upload, json_t *command, json_t *etags, int64_t *size, struct error *err)
{
    const int64_t since_ms = time_mono_ms();
    backup_report_progress(upload->op, "upload_backup_progress", 0, since_ms); /* the first part can take minutes */
    for (bool last = false; !last;) {
        if (send_part(upload, command, etags, size, &last, err) != STATUS_OK ||
            check_wanted(upload->op, err) != STATUS_OK) {
            return (int)err->code;
        }
        backup_report_progress(upload->op, "upload_backup_progress", *size, since_ms);
        crash_point("backup:part-sent");
    }
    return STATUS_OK;
}

/* Takes `command`. Parts that stay behind are invisible, and only take space. */
static void discard_parts(json_t *command)
{
    struct error err = ERROR_INIT;
    json_object_del(command, "patient");
    if (bucket_run("s3-abort", command, NULL, &err) != STATUS_OK && err.code != STATUS_NOT_FOUND) {
        log_warn("backup.abort", "error=\"%s\"", err.text);
    }
}

int upload_file(const struct upload *upload, const char *key, int64_t *size, struct error *err)
{
    char salt[2 * BUCKET_SALT_BYTES + 1];
    json_t *command = bucket_command(upload->bucket, key, op_arena(upload->op)), *begun = NULL;
    if (op_taken_up(upload->op)) {
        discard_parts(json_incref(command));
    }
    json_object_set_new(command, "patient", json_true());
    if (bucket_run("s3-begin", json_incref(command), &begun, err) != STATUS_OK) {
        json_decref(command);
        return (int)err->code;
    }
    random_hex(salt, BUCKET_SALT_BYTES);
    json_object_update_new(command, json_pack("{s:s, s:s}", "upload", json_text(begun, "upload"), "salt", salt));
    json_object_set(command, "region", json_object_get(begun, "region"));
    json_decref(begun);
    json_t *etags = json_array();
    int status = send_parts(upload, command, etags, size, err);
    json_object_set_new(command, "etags", etags);
    if (status == STATUS_OK) {
        json_object_update_new(command,
                               json_pack("{s:I, s:b}", "size", (json_int_t)*size, "unique_name", upload->unique_name));
        status = bucket_run("s3-complete", json_incref(command), NULL, err);
    }
    if (status != STATUS_OK) {
        discard_parts(json_incref(command));
    }
    json_decref(command);
    return status;
}

int upload_named(const struct upload *upload, const struct stored_name *name, struct error *err)
{
    struct arena *arena = op_arena(upload->op);
    const char *key = stored_key(name, arena);
    struct stored found = {0};
    int64_t size = 0;
    struct upload named = *upload;
    struct bucket bucket = *upload->bucket;
    named.unique_name = bucket.patient = true;
    if (upload_file(&named, key, &size, err) != STATUS_OK ||
        bucket_find(&bucket, key, arena, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (found.size != size) { /* a restore must not take it for the newest backup */
        if (bucket_delete(upload->bucket, key, arena, err) != STATUS_OK) {
            log_warn("backup.delete", "error=\"%s\"", err->text);
        }
        return error_set(err, STATUS_DATA_LOSS, "%s has stored %" PRId64 " of the backup's %" PRId64 " bytes",
                         upload->bucket->label, found.size, size);
    }
    return STATUS_OK;
}
