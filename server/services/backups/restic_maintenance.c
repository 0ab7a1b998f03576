/* The operations that verify and prune the repositories of a target. restic runs on the leader. A new leader begins
 * again, and a scheduled operation then skips the repositories that are done. */
#include "restic.h"

#include "server/services/volumes/admission.h"
#include <inttypes.h>
#include <string.h>

enum { NS_PER_MS = 1000000 };

struct maintenance {
    struct op *op;
    struct arena *arena;
    enum restic_task task;
    bool scheduled;
    int64_t percent;
    struct bucket bucket;
    struct restic_survey *repositories, *current;
    size_t count;
    const char **faulty; /* the projects in whose repositories restic has reported errors */
    size_t faulty_count;
    bool waits; /* as the progress shows */
};

/* ---- running restic ---- */

static void report_progress(const struct maintenance *in)
{
    op_set_metadata(in->op, in->task == RESTIC_VERIFY ? "verify_backup_progress" : "prune_backup_progress",
                    json_sprintf("project %s (%zu of %zu)%s", in->current->project,
                                 (size_t)(in->current - in->repositories) + 1, in->count,
                                 in->waits ? ", waiting for the repository's lock" : ""));
}

static int watch_run(void *ud, const struct restic_progress *progress, struct error *err)
{
    struct maintenance *in = ud;
    if (progress->waiting != in->waits) {
        in->waits = progress->waiting;
        report_progress(in);
    }
    return restic_check_operation(in->op, err);
}

/* Takes `arguments`. */
static int run_command(struct maintenance *in, const char *command, json_t *arguments, json_t **out, struct error *err)
{
    json_t *repository = restic_repository(&in->bucket, in->current->path);
    const struct restic_job job = {repository, command, arguments, .watch = watch_run, .ud = in};
    const int status = restic_run(the_daemon->host, &job, out, err);
    json_decref(repository);
    return status;
}

/* Returns an object that maps each tag, and so each backup's key, to the list of its snapshots. A key has several if
 * its backup was repeated. */
static json_t *snapshots_by_key(const json_t *answer)
{
    json_t *map = json_object(), *snapshot = NULL, *tag = NULL;
    size_t i = 0, k = 0;
    json_array_foreach(json_object_get(answer, "items"), i, snapshot)
    {
        json_array_foreach(json_object_get(snapshot, "tags"), k, tag)
        {
            if (json_object_get(map, json_string_value(tag)) == NULL) {
                json_object_set_new(map, json_string_value(tag), json_array());
            }
            json_array_append(json_object_get(map, json_string_value(tag)), snapshot);
        }
    }
    return map;
}

/* Finds the snapshot that the backup's record names. *out is NULL if that is missing, or the record unreadable. */
static int find_recorded(const struct maintenance *in, const struct stored *backup, const json_t *snapshots,
                         const json_t **out, struct error *err)
{
    struct restic_upload record;
    struct error why = ERROR_INIT;
    const int status = restic_read_record(&in->bucket, backup, &record, &why);
    *out = NULL;
    if (status == STATUS_DATA_LOSS || status == STATUS_FAILED_PRECONDITION || status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    for (size_t i = 0; i < json_array_size(snapshots); i++) {
        if (str_eq(restic_text(json_array_get(snapshots, i), "id"), restic_text(record.record, "snapshot"))) {
            *out = json_array_get(snapshots, i);
        }
    }
    restic_upload_close(&record);
    return restic_check_operation(in->op, err);
}

/* ---- verification ---- */

static bool was_damaged(const struct restic_state *state, const char *key)
{
    for (size_t i = 0; i < state->damaged_count && *state->unrepaired == '\0'; i++) {
        if (str_eq(state->damaged[i], key)) {
            return true;
        }
    }
    return false;
}

/* The records are read in the same rotation as the data. */
static int find_damaged(struct maintenance *in, const json_t *by_key, int64_t parts, struct error *err)
{
    const struct restic_survey *repository = in->current;
    struct restic_state *state = &in->current->state;
    const char **damaged = arena_alloc(in->arena, (repository->backup_count + 1) * sizeof *damaged);
    size_t count = 0;
    for (size_t i = 0; i < repository->backup_count; i++) {
        const struct stored *backup = &repository->backups[i];
        const json_t *snapshots = json_object_get(by_key, backup->key), *snapshot = json_array_get(snapshots, 0);
        const bool reads = json_array_size(snapshots) > 1 || was_damaged(state, backup->key) ||
                           backup->name.created_ms % parts == state->verifications % parts;
        if (reads && find_recorded(in, backup, snapshots, &snapshot, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (snapshot == NULL || json_is_true(json_object_get(snapshot, "damaged"))) {
            damaged[count++] = backup->key;
        }
    }
    state->damaged = damaged;
    state->damaged_count = count;
    return STATUS_OK;
}

/* Retention may have deleted a backup during the verification. */
static int drop_deleted(struct maintenance *in, struct error *err)
{
    struct restic_state *state = &in->current->state;
    struct restic_survey now = {0};
    size_t kept = 0;
    if (state->damaged_count > 0 &&
        bucket_list(&in->bucket, "", in->arena, &now.backups, &now.backup_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < state->damaged_count; i++) {
        if (restic_find_backup(&now, state->damaged[i]) != NULL) {
            state->damaged[kept++] = state->damaged[i];
        }
    }
    state->damaged_count = kept;
    return STATUS_OK;
}

static int verify_repository(struct maintenance *in, struct error *err)
{
    struct restic_state *state = &in->current->state;
    /* Damage that was not set aside could lie outside the next part, and would then seem to be gone. */
    const int64_t parts = *state->unrepaired != '\0' ? 1 : 100 / in->percent;
    const char *subset = arena_printf(in->arena, "%" PRId64 "/%" PRId64, state->verifications % parts + 1, parts);
    json_t *answer = NULL;
    if (run_command(in, "restic-check", json_pack("{s:s}", "subset", subset), &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (json_is_true(json_object_get(answer, "has_errors"))) { /* even if no backup needs the damaged data */
        log_warn("backup.verify", "repository=%s error=\"%s has damaged or lost files\"", in->current->path,
                 in->bucket.label);
        in->faulty = arena_grow(in->arena, in->faulty, in->faulty_count, sizeof *in->faulty);
        in->faulty[in->faulty_count++] = in->current->project;
    }
    json_t *by_key = snapshots_by_key(answer);
    const int status = find_damaged(in, by_key, parts, err);
    state->unrepaired = arena_strdup(in->arena, restic_text(answer, "unrepaired"));
    state->verifications += parts > 1;
    json_decref(by_key);
    json_decref(answer);
    return status != STATUS_OK ? (int)err->code : drop_deleted(in, err);
}

/* ---- pruning ---- */

static int64_t time_of(const json_t *snapshot)
{
    int64_t ns = 0;
    return time_parse_rfc3339(restic_text(snapshot, "time"), &ns) == 0 ? ns : INT64_MAX;
}

/* A snapshot goes only on evidence: its backup was deleted or has failed, or its record names a later one. One that
 * merely lacks a record stays, because its backup may be running, or the records may be lost. */
static int choose_snapshots(const struct maintenance *in, const json_t *by_key, json_t *ids, struct error *err)
{
    const struct restic_survey *repository = in->current;
    const json_t *snapshot = NULL, *recorded = NULL;
    size_t k = 0;
    for (size_t i = 0; i < repository->deleted_count; i++) {
        const char *key = repository->deleted[i];
        const json_t *snapshots = restic_find_backup(repository, key) == NULL ? json_object_get(by_key, key) : NULL;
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

static int prune_repository(struct maintenance *in, struct error *err)
{
    const struct restic_survey *repository = in->current;
    json_t *answer = NULL;
    if (run_command(in, "restic-snapshots", NULL, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *by_key = snapshots_by_key(answer), *ids = json_array();
    int status = choose_snapshots(in, by_key, ids, err);
    json_t *pruned = NULL;
    if (status == STATUS_OK) {
        status = run_command(in, "restic-prune", json_pack("{s:O}", "forget", ids), &pruned, err);
    }
    if (json_is_true(json_object_get(pruned, "partial"))) {
        op_set_metadata(in->op, "partial", json_true());
    }
    json_decref(pruned);
    json_decref(ids);
    json_decref(by_key);
    json_decref(answer);
    for (size_t i = 0; i < repository->deleted_count && status == STATUS_OK; i++) {
        const char *key = repository->deleted[i];
        if (restic_find_backup(repository, key) == NULL) { /* otherwise its deletion is under way, or has failed */
            status = bucket_delete(&in->bucket, arena_printf(in->arena, RESTIC_DELETED "%s", key), in->arena, err);
        }
    }
    return status;
}

/* ---- the operations ---- */

static bool is_wanted(const struct maintenance *in, int64_t now_ms)
{
    int64_t since_ms = 0;
    const bool is_scheduled = restic_is_scheduled(in->current, in->task, &since_ms);
    if (in->scheduled) {
        return is_scheduled && restic_is_due(&in->bucket, in->task, since_ms, now_ms);
    }
    return in->task == RESTIC_VERIFY ? in->current->backup_count > 0 : is_scheduled;
}

static int maintain_repository(struct maintenance *in, struct error *err)
{
    if (!is_wanted(in, time_unix_ns() / NS_PER_MS)) {
        return STATUS_OK;
    }
    in->waits = false;
    report_progress(in);
    if ((in->task == RESTIC_VERIFY ? verify_repository : prune_repository)(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->current->state.done_ms[in->task] = time_unix_ns() / NS_PER_MS;
    return restic_store_state(&in->bucket, in->current, err);
}

/* A failure in one repository does not keep the others from their turn. */
static int maintain_target(struct maintenance *in, struct error *err)
{
    if (restic_survey(&in->bucket, in->arena, &in->repositories, &in->count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->count == 0 && !in->scheduled) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s has no backups in the restic format", in->bucket.label);
    }
    int status = STATUS_OK;
    for (size_t i = 0; i < in->count; i++) {
        struct error failure = ERROR_INIT;
        in->current = &in->repositories[i];
        if (maintain_repository(in, &failure) == STATUS_OK) {
            continue;
        }
        const bool ends = failure.code == STATUS_CANCELLED || failure.code == STATUS_UNKNOWN || failure.not_leader;
        if (ends || status == STATUS_OK) {
            *err = failure;
            status = error_prefix(err, "Project %s", in->current->project);
        }
        if (ends) {
            break;
        }
    }
    return status;
}

static int report_damage(const struct maintenance *in, int status, struct error *err)
{
    json_t *keys = json_array();
    for (size_t i = 0; i < in->count; i++) {
        for (size_t k = 0; k < in->repositories[i].state.damaged_count; k++) {
            json_array_append_new(keys, json_string(in->repositories[i].state.damaged[k]));
        }
    }
    op_set_metadata(in->op, "damaged", keys);
    json_t *projects = json_array();
    for (size_t i = 0; i < in->faulty_count; i++) {
        json_array_append_new(projects, json_string(in->faulty[i]));
    }
    op_set_metadata(in->op, "damaged_repositories", projects);
    const char *damage = restic_describe_damage(in->repositories, in->count, in->arena);
    return status != STATUS_OK || damage == NULL
               ? status
               : error_set(err, STATUS_DATA_LOSS, "%s has %s", in->bucket.label, damage);
}

static int run_task(struct op *op, enum restic_task task, const ProtobufCMessageDescriptor *descriptor,
                    struct error *err)
{
    const ProtobufCMessage *request = op_request(op, descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    const char *target = codec_get_string(request, "backup_target");
    const int64_t percent = codec_get_int(request, "percent");
    struct maintenance in = {.op = op,
                             .arena = op_arena(op),
                             .task = task,
                             .scheduled = codec_get_int(request, "scheduled") != 0,
                             .percent = percent > 0 ? percent : 100};
    if (bucket_of_target(target, in.arena, &in.bucket, err) != STATUS_OK ||
        restic_watch_begin(op, target, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.bucket.patient = true;
    const int status = maintain_target(&in, err);
    restic_watch_end(target, task, in.scheduled, status, err);
    return task == RESTIC_VERIFY ? report_damage(&in, status, err) : status;
}

static int verify_run(struct op *op, struct error *err)
{
    return run_task(op, RESTIC_VERIFY, &covey__v1__verify_backups_request__descriptor, err);
}

static int prune_run(struct op *op, struct error *err)
{
    return run_task(op, RESTIC_PRUNE, &covey__v1__prune_backups_request__descriptor, err);
}

static const struct op_kind kinds[RESTIC_TASKS] = {{.type = KIND_BACKUP_VERIFY,
                                                    .description = "Verifying backups",
                                                    .class = OP_TASK,
                                                    .may_cancel = true,
                                                    .run = verify_run},
                                                   {.type = KIND_BACKUP_PRUNE,
                                                    .description = "Pruning backups",
                                                    .class = OP_TASK,
                                                    .may_cancel = true,
                                                    .run = prune_run}};

static int check_members(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    return volume_require_level(sql, COVEY_API_0_3, err);
}

static int create_task(struct rpc_call *call, enum restic_task task, const ProtobufCMessage *request,
                       Covey__V1__Operation **response, struct error *err)
{
    struct bucket bucket;
    const int checks = bucket_of_target(codec_get_string(request, "backup_target"), rpc_arena(call), &bucket, err);
    const struct op_spec op = {.kind = &kinds[task], .request = request, .prepare = check_members};
    return op_create_checked(call, &op, checks, response, err);
}

int verify_backups(struct rpc_call *call, const Covey__V1__VerifyBackupsRequest *request,
                   Covey__V1__Operation **response, struct error *err, void *ud)
{
    if (request->percent < 0 || request->percent > 100) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "percent: must be from 1 to 100");
    }
    return create_task(call, RESTIC_VERIFY, &request->base, response, err);
}

int prune_backups(struct rpc_call *call, const Covey__V1__PruneBackupsRequest *request, Covey__V1__Operation **response,
                  struct error *err, void *ud)
{
    return create_task(call, RESTIC_PRUNE, &request->base, response, err);
}

void restic_maintenance_register(void)
{
    op_register(&kinds[RESTIC_VERIFY]);
    op_register(&kinds[RESTIC_PRUNE]);
}
