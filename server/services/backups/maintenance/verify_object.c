/* Reads one object of a target, and tells damage apart from a failure to read. See maintenance.h. */
#include "maintenance.h"

#include "server/agent/transfer/backup_check.h"
#include "server/services/backups/target.h"
#include "storage/backup.h"
#include <stdlib.h>
#include <string.h>

enum { DIGEST_DIGITS = 12 };

/* With the keys, the name reveals nothing about the content, and a new key stores the configuration again. */
int64_t configuration_digest(const struct bucket *bucket, const char *text)
{
    char digest[65], *keyed = xasprintf("%s%s", bucket->encryption_keys, text);
    sha256_hex(keyed, strlen(keyed), digest);
    free(keyed);
    digest[DIGEST_DIGITS] = '\0';
    return strtoll(digest, NULL, 16);
}

static int check_operation(void *op, int64_t bytes, struct error *err)
{
    return restic_check_operation(op, err);
}

/* ---- without encryption, only the content can show damage ---- */

static int check_content(const struct bucket *bucket, const struct stored *backup, const char *id, struct error *err)
{
    struct buf data = {0};
    struct backup_info info;
    const uint8_t *image = NULL;
    size_t image_bytes = 0;
    char *path = host_backup_path(the_daemon->host, id, err);
    int status = path != NULL ? file_read(path, (size_t)backup->size + 1, &data, err) : (int)err->code;
    const char *text = data.len > 0 ? data.data : "";
    if (status == STATUS_OK && backup->name.kind == STORED_DATABASE) {
        status = backup_decode(text, data.len, &info, &image, &image_bytes, err);
    } else if (status == STATUS_OK && configuration_digest(bucket, text) != backup->name.id) {
        status = error_set(err, STATUS_DATA_LOSS, "The configuration does not match the digest in its name");
    }
    buf_free(&data);
    free(path);
    return status;
}

static int read_unencrypted(const struct bucket *bucket, const struct stored *backup,
                            const struct bucket_progress *progress, struct arena *arena, bool *has_checksum,
                            struct error *err)
{
    struct host_backup_upload file;
    if (bucket_download_with(bucket, backup, progress, arena, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_archive = backup->name.kind == STORED_INSTANCE || backup->name.kind == STORED_VOLUME;
    const int status = is_archive ? host_backup_check(the_daemon->host, file.id, has_checksum, err)
                                  : check_content(bucket, backup, file.id, err);
    host_backup_remove(the_daemon->host, file.id);
    return status;
}

/* ---- the verdict ---- */

/* DATA_LOSS means that bytes were read and found wrong. */
static int read_object(struct op *op, const struct bucket *bucket, const struct stored *backup,
                       struct object_check *out, struct error *err)
{
    const struct bucket_progress progress = {.report = check_operation, .ud = op};
    struct arena arena;
    bool has_checksum = true;
    int status = STATUS_OK;
    arena_init(&arena);
    if (backup->name.restic) {
        status = restic_read_record(bucket, backup, &out->record, err);
    } else if (backup->name.encrypted) {
        status = bucket_read_through(bucket, backup, &progress, &arena, err);
    } else {
        status = read_unencrypted(bucket, backup, &progress, &arena, &has_checksum, err);
    }
    arena_clear(&arena);
    out->verdict = (struct verdict){.kind = has_checksum ? VERDICT_GOOD : VERDICT_NOT_CHECKED,
                                    .reason = has_checksum ? "" : "It can be read, but has no checksum",
                                    .attempted = true};
    return status;
}

int verify_object(struct op *op, const struct bucket *bucket, const struct stored *backup, struct object_check *out,
                  struct error *err)
{
    struct error why = ERROR_INIT;
    struct bucket unnamed = *bucket;
    unnamed.label = "Its file"; /* errors become the reason, which does not depend on the target's name */
    *out = (struct object_check){0};
    if (restic_check_operation(op, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = read_object(op, &unnamed, backup, out, &why);
    if (status == STATUS_DATA_LOSS) { /* the fault may have been in the transfer */
        why = (struct error)ERROR_INIT;
        status = read_object(op, &unnamed, backup, out, &why);
    }
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (maintenance_is_interrupted(&why)) {
        *err = why;
        return status;
    }
    const bool is_damaged = status == STATUS_DATA_LOSS;
    const bool has_key = *(backup->name.encrypted ? bucket->decryption_keys : bucket->encryption_keys) != '\0';
    const bool has_other_key =
        status == STATUS_FAILED_PRECONDITION && target_has_other_key(bucket, backup, op_arena(op));
    out->is_outage = status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED;
    out->needs_other_key = has_other_key || backup->name.encrypted != has_key;
    out->verdict = (struct verdict){.kind = is_damaged ? VERDICT_DAMAGED : VERDICT_NOT_CHECKED,
                                    .reason = has_other_key ? "It needs an earlier encryption_key; set NEW,OLD"
                                                            : arena_strdup(op_arena(op), why.text),
                                    .failed = !is_damaged,
                                    .attempted = true};
    return STATUS_OK;
}
