/* Removes the snapshots that no backup needs from a repository, and frees their data. See maintenance.h. */
#include "maintenance.h"

#include "proto/core/json_text.h"
#include "server/model/refusals.h"
#include <string.h>

enum { ID_DIGITS = 64 };

/* Finds the snapshot that the backup's record names. *out is NULL if that is missing, or the record unreadable. */
static int find_recorded(const struct maintenance *in, const struct stored *backup, const json_t *snapshots,
                         const json_t **out, struct error *err)
{
    struct object_check check;
    if (verify_object(in->op, &in->bucket, backup, &check, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = check.verdict.kind == VERDICT_GOOD ? restic_recorded_snapshot(&check.record, snapshots) : NULL;
    restic_upload_close(&check.record);
    return check.is_outage ? error_set(err, STATUS_UNAVAILABLE, "%s", check.verdict.reason) : STATUS_OK;
}

static int64_t time_of(const json_t *snapshot)
{
    int64_t ns = 0;
    return time_parse_rfc3339(json_text(snapshot, "time"), &ns) == 0 ? ns : INT64_MAX;
}

/* A snapshot goes only on evidence: its backup was deleted or has failed, or its record names a later one. One that
 * merely lacks a record stays, because its backup may be running, or the records may be lost. */
static int choose_snapshots(const struct maintenance *in, const json_t *by_key, json_t *ids, struct error *err)
{
    const struct backup_group *repository = in->current;
    const json_t *snapshot = NULL, *recorded = NULL;
    size_t k = 0;
    for (size_t i = 0; i < repository->deleted_count; i++) {
        const char *key = repository->deleted[i];
        const json_t *snapshots = group_find_backup(repository, key) == NULL ? json_object_get(by_key, key) : NULL;
        json_array_foreach(snapshots, k, snapshot)
        {
            json_array_append(ids, json_object_get(snapshot, "id"));
        }
    }
    for (size_t i = 0; i < repository->backup_count; i++) {
        const json_t *snapshots = json_object_get(by_key, repository->backups[i].key);
        if (json_array_size(snapshots) < 2) {
            continue;
        }
        if (find_recorded(in, &repository->backups[i], snapshots, &recorded, err) != STATUS_OK) {
            return (int)err->code;
        }
        json_array_foreach(snapshots, k, snapshot)
        {
            if (recorded != NULL && time_of(snapshot) < time_of(recorded)) {
                json_array_append(ids, json_object_get(snapshot, "id"));
            }
        }
    }
    return STATUS_OK;
}

/* Whether no backup can need a snapshot that restic does not list. */
static bool has_all_snapshots(const struct backup_group *repository, const json_t *by_key)
{
    for (size_t i = 0; i < repository->backup_count; i++) {
        const struct verdict *verdict = &repository->state.verdicts[i];
        if (json_object_get(by_key, repository->backups[i].key) == NULL || verdict->kind == VERDICT_DAMAGED ||
            verdict->failed) {
            return false;
        }
    }
    return repository->state.source != STATE_UNREADABLE &&
           (repository->backup_count > 0 || repository->deleted_count > 0);
}

/* The name of each file in a repository is the SHA-256 of its bytes. */
static int remove_if_damaged(const struct maintenance *in, const char *file, const char *id, struct error *err)
{
    struct bucket raw = in->bucket;
    struct error why = ERROR_INIT;
    struct buf data = {0};
    char digest[ID_DIGITS + 1];
    raw.encryption_keys = "";
    const int status = bucket_get(&raw, file, &data, &why);
    sha256_hex(data.len > 0 ? data.data : "", data.len, digest);
    buf_free(&data);
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    return str_eq(digest, id) ? STATUS_OK : bucket_delete(&in->bucket, file, in->arena, err);
}

/* restic can neither forget a snapshot whose file is damaged nor prune beside it. `files` were listed before restic
 * read them all, so one that its answer lacks may have wrong bytes. It then goes when its backup has been deleted. */
static int remove_damaged_snapshots(const struct maintenance *in, const char **files, size_t count,
                                    const json_t *answer, struct error *err)
{
    const json_t *items = json_object_get(answer, "items");
    json_t *ids = json_object();
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(items); i++) {
        json_object_set_new(ids, json_text(json_array_get(items, i), "id"), json_true());
    }
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const char *id = strrchr(files[i], '/') + 1;
        if (strlen(id) == ID_DIGITS && json_object_get(ids, id) == NULL) {
            status = remove_if_damaged(in, files[i], id, err);
        }
    }
    json_decref(ids);
    return status;
}

static int prune_snapshots(struct maintenance *in, struct error *err)
{
    const struct backup_group *repository = in->current;
    json_t *answer = NULL;
    const char **files = NULL;
    size_t file_count = 0;
    if (bucket_list_names(&in->bucket, arena_printf(in->arena, "%s/snapshots/", repository->path), in->arena, &files,
                          &file_count, err) != STATUS_OK ||
        maintenance_run_restic(in, "restic-snapshots", NULL, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *by_key = restic_snapshots_by_key(answer), *ids = json_array();
    int status = choose_snapshots(in, by_key, ids, err);
    if (status == STATUS_OK && has_all_snapshots(repository, by_key)) {
        status = remove_damaged_snapshots(in, files, file_count, answer, err);
    }
    json_t *pruned = NULL;
    if (status == STATUS_OK) {
        status = maintenance_run_restic(in, "restic-prune", json_pack("{s:O}", "forget", ids), &pruned, err);
    }
    if (json_is_true(json_object_get(pruned, "partial"))) {
        op_set_metadata(in->op, "partial", json_true());
    }
    json_decref(pruned);
    json_decref(ids);
    json_decref(by_key);
    json_decref(answer);
    return status;
}

static int delete_markers(const struct maintenance *in, struct error *err)
{
    const struct backup_group *repository = in->current;
    int status = STATUS_OK;
    for (size_t i = 0; i < repository->deleted_count && status == STATUS_OK; i++) {
        const char *key = repository->deleted[i];
        if (group_find_backup(repository, key) == NULL) { /* otherwise its deletion is under way, or has failed */
            status = bucket_delete(&in->bucket, arena_printf(in->arena, RESTIC_DELETED "%s", key), in->arena, err);
        }
    }
    return status;
}

/* Sets *retired if the repository needs no further maintenance. */
static int prune_without_backups(struct maintenance *in, bool *retired, struct error *err)
{
    struct error why = ERROR_INIT;
    const int found = restic_retire_if_gone(in, retired, err);
    if (found != STATUS_OK || *retired) {
        return found;
    }
    const int status = prune_snapshots(in, &why);
    if (status == STATUS_OK) {
        return restic_retire_if_empty(in, retired, err);
    }
    if (status != STATUS_FAILED_PRECONDITION) {
        *err = why;
        return status;
    }
    *retired = true;
    return restic_retire_unopened(in, &why, err);
}

int restic_prune_repository(struct maintenance *in, struct error *err)
{
    struct group_state *state = &in->current->state;
    bool retired = false;
    const int status =
        in->current->backup_count > 0 ? prune_snapshots(in, err) : prune_without_backups(in, &retired, err);
    if (status != STATUS_OK || retired) {
        return status;
    }
    if (delete_markers(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (state->source == STATE_UNREADABLE) { /* storing the time would discard the verdicts */
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", state->obstacle);
    }
    if (state->source == STATE_DAMAGED) { /* the same; and the next verification must read all data */
        error_set(err, STATUS_FAILED_PRECONDITION, "The results of the last verification are damaged");
        return error_advise(err, REMEDY(BACKUP_VERIFY, .backup_target = in->bucket.name), "run {}");
    }
    state->done_ms[TASK_PRUNE] = time_unix_ns() / 1000000;
    return group_store_state(&in->bucket, in->current, err);
}
