/* The operation that rehearses a backup. It is not resumed at a step: after an interruption, a new attempt starts from
 * the beginning in a new project, and the old project is deleted. */
#include "rehearse_run.h"

#include "server/cluster/members.h"
#include "server/core/base/settings.h"
#include "server/core/operations/warn.h"
#include "server/core/scheduler/failures.h"
#include "server/core/scheduler/results.h"
#include "server/core/scheduler/run_queue.h"
#include "server/core/scheduler/self_request.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/syntax.h"
#include "server/services/backups/listing.h"
#include "server/services/volumes/admission.h"
#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__RehearseBackupRequest Request;

enum { TIMEOUT_S_MAX = 24 * 3600 };

/* ---- results ---- */

/* Also ends the failures of instances that were deleted. */
static int record_failure(struct sql *sql, int64_t instance, const char *text, struct arena *arena, struct error *err)
{
    struct lasting_failure *failures = NULL;
    size_t count = 0;
    if (failures_load(sql, BACKUP_REHEARSAL_WORK, arena, &failures, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        int64_t exists = 0;
        failures[i].text = NULL;
        if (sql_get_int(sql, &exists, err, "SELECT count(*) FROM instances WHERE id = ?1", "i", failures[i].object) !=
                STATUS_OK ||
            (exists == 0 && failure_write(sql, &failures[i], err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return failure_write(
        sql, &(struct lasting_failure){.work = BACKUP_REHEARSAL_WORK, .object = instance, .text = text}, err);
}

static struct warning describe_failure(const struct rehearsal_run *run, const char *failure, const char *url,
                                       struct arena *arena)
{
    const char *target = run->request->backup_target, *project = run->source_project;
    const char *name = run->request->instance;
    const Advice *remedy = PLAIN_ADVICE("Correct the reported error");
    if (str_empty(target)) {
        remedy = PLAIN_ADVICE("Set backups.target, create a backup");
    } else if (run->lacks_backup) {
        remedy = advise(arena, "Create a backup with %p",
                        ACTION(arena, BACKUP_CREATE, .backup_target = target, .project = project, .instance = name));
    }
    return (struct warning){.kind = WARNING_BACKUP_REHEARSAL,
                            .project = project,
                            .entity_url = url,
                            .message = arena_printf(arena, "The last rehearsal of its backup%s%s has failed: %s",
                                                    str_empty(target) ? "" : " in the target ", target, failure),
                            .advice = advise(arena, "%p, and run %p.", remedy,
                                             ACTION(arena, BACKUP_REHEARSE, .backup_target = target, .project = project,
                                                    .instance = name))};
}

/* `failure` is NULL after a success. The instance may not exist, or another may have taken its name meanwhile. */
static int record_result(struct sql *sql, const struct rehearsal_run *run, const char *failure, struct error *err)
{
    const char *project = run->source_project, *name = run->request->instance;
    int64_t id = 0;
    int status = sql_get_int(sql, &id, err,
                             "SELECT coalesce(max(i.id), 0) FROM instances i JOIN projects p ON p.id = i.project_id"
                             " WHERE p.name = ?1 AND i.name = ?2",
                             "ss", project, name);
    if (status != STATUS_OK || id == 0 || (failure == NULL && id != run->source_id)) {
        return status;
    }
    struct arena arena;
    arena_init(&arena);
    const char *url = instance_url(&arena, "instances", project, name);
    if (failure != NULL) {
        const struct warning warning = describe_failure(run, failure, url, &arena);
        status = warning_raise(sql, &warning, time_unix_ns(), err);
    } else {
        status = warnings_settle(sql, WARNING_BACKUP_REHEARSAL, url, time_unix_ns(), err);
    }
    if (status == STATUS_OK) {
        status = record_failure(sql, id, failure, &arena, err);
    }
    if (status == STATUS_OK) { /* any result makes up for a missed rehearsal */
        status = schedule_result_write(sql, &(struct schedule_result){REHEARSAL_SCHEDULE_KEY, project, url}, err);
    }
    arena_clear(&arena);
    if (status != STATUS_OK || failure != NULL) {
        return status;
    }
    return sql_exec(sql, err,
                    "INSERT INTO backup_rehearsals (instance_id, succeeded_date) VALUES (?1, ?2)"
                    " ON CONFLICT (instance_id) DO UPDATE SET succeeded_date = ?2",
                    "ii", id, time_unix_ns());
}

struct outcome {
    const struct rehearsal_run *run;
    const char *failure;
};

static int write_outcome(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct outcome *in = ud;
    return record_result(sql, in->run, in->failure, err);
}

/* A volume's backup may have come from another target than `named`. */
static int mark_volume(const struct bucket *named, const char *key, bool passed, struct arena *arena, struct error *err)
{
    const char **names = NULL;
    const size_t count = bucket_target_names(arena, &names);
    struct bucket bucket = *named;
    struct stored found;
    bool has_key = bucket_find(named, key, arena, &found, ERROR_IGNORED) != STATUS_NOT_FOUND;
    for (size_t i = 0; i < count && !has_key; i++) {
        has_key = !str_eq(names[i], named->name) &&
                  bucket_of_target(names[i], arena, &bucket, ERROR_IGNORED) == STATUS_OK &&
                  bucket_find(&bucket, key, arena, &found, ERROR_IGNORED) == STATUS_OK;
    }
    return has_key ? marks_store_rehearsal(&bucket, key, passed, arena, err)
                   : error_set(err, STATUS_NOT_FOUND, "No target that can be read has the backup %s", key);
}

/* A target that cannot be written to does not change the result. */
static void mark_backup(const struct rehearsal_run *run, bool passed)
{
    struct arena *arena = op_arena(run->op);
    struct error err = ERROR_INIT;
    struct bucket bucket;
    if (run->key == NULL) {
        return;
    }
    int status = bucket_of_target(run->request->backup_target, arena, &bucket, &err);
    for (size_t i = 0; i < run->volume_key_count && status == STATUS_OK; i++) {
        status = mark_volume(&bucket, run->volume_keys[i], passed, arena, &err);
    }
    if (status == STATUS_OK) {
        status = marks_store_rehearsal(&bucket, run->key, passed, arena, &err);
    }
    if (status != STATUS_OK) {
        log_warn("backups.rehearsal", "key=%s error=\"%s\"", run->key, err.text);
        op_warn(run->op, "Lists and retention do not know the result of this rehearsal: %s.", err.text);
    }
}

/* ---- the operation ---- */

static bool is_scheduler(const struct caller *caller)
{
    return str_eq(caller->address, SCHEDULER_ADDRESS);
}

static int attempt(struct rehearsal_run *run, struct error *err)
{
    if (rehearse__check_leader(err) != STATUS_OK ||
        (is_scheduler(op_requestor(run->op)) && rehearse__check_scheduled(run, err) != STATUS_OK) ||
        rehearse__create_project(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    op_set_metadata(run->op, "stage", json_string("waiting"));
    op_set_metadata(run->op, "temporary_project", json_string(run->project));
    /* An earlier attempt may use the disk space that this one needs. If its member is down, its project has to wait. */
    rehearse__delete_projects(op_uuid(run->op), run->project_id, ERROR_IGNORED);
    if (rehearse__restore(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    return rehearse__start_and_check(run, err);
}

/* Such a failure says nothing about the backup. */
static bool deserves_another_attempt(const struct rehearsal_run *run)
{
    return run->member != 0 && !rehearse__member_serves(run->member) && str_empty(run->request->target) &&
           run->attempt < REHEARSAL_ATTEMPTS_MAX && !op_cancelled(run->op);
}

static int run_rehearsal(struct op *op, struct error *err)
{
    const Request *request = (const Request *)op_request(op, &covey__v1__rehearse_backup_request__descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    struct rehearsal_run run;
    struct error failure, leftover = ERROR_INIT;
    int status = STATUS_OK;
    do {
        run = (struct rehearsal_run){
            .op = op, .request = request, .source_project = project_or_default(request->project)};
        failure = (struct error)ERROR_INIT;
        status = attempt(&run, &failure);
    } while (status != STATUS_OK && deserves_another_attempt(&run));
    if (rehearse__check_leader(err) != STATUS_OK) {
        return (int)err->code;
    }
    if (status == STATUS_UNKNOWN || (status != STATUS_OK && failure.not_leader)) { /* the operation runs again */
        *err = failure;
        return status;
    }
    run.lacks_backup = failure.cause == CAUSE_NO_BACKUP && run.key == NULL;
    struct outcome outcome = {&run, status != STATUS_OK ? failure.text : NULL};
    if (status == STATUS_OK || !op_cancelled(op)) {
        mark_backup(&run, status == STATUS_OK);
        if (daemon_write(the_daemon, NULL, write_outcome, &outcome, NULL, NULL, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (status != STATUS_OK && run.has_begun && is_scheduler(op_requestor(op))) {
        run_queue_complete(op); /* a repetition would be costly, and would fail in the same way */
    }
    op_set_metadata(op, "stage", json_string("deleting"));
    if (rehearse__delete_projects(op_uuid(op), 0, &leftover) != STATUS_OK) { /* the sweep tries again */
        op_set_metadata(op, "leftover", json_string_nocheck(leftover.text));
    }
    if (status != STATUS_OK) {
        *err = failure;
    }
    return status;
}

static const struct op_kind rehearsal_kind = {.type = KIND_BACKUP_REHEARSAL,
                                              .description = "Rehearsing backup",
                                              .class = OP_TASK,
                                              .may_cancel = true,
                                              .ends_at_stop = true,
                                              .run = run_rehearsal};

/* ---- the request ---- */

struct admission_request {
    struct rpc_call *call;
    const Request *request;
};

static int admit_rehearsal(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct admission_request *in = ud;
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM operations WHERE type = ?1 AND status < ?2", "ii",
                    (int64_t)KIND_BACKUP_REHEARSAL, (int64_t)OP_SUCCESS) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > REHEARSALS_MAX) { /* this one is counted */
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "%d rehearsals are running or waiting already",
                         REHEARSALS_MAX);
    }
    return is_scheduler(rpc_caller(in->call)) ? rehearse__admit_scheduled(sql, in->call, in->request, uuid, err)
                                              : STATUS_OK;
}

static int check_command(const char *command, struct error *err)
{
    json_t *words = NULL;
    if (strlen(command) > SETTING_VALUE_MAX) { /* as for backups.rehearsal.command */
        return error_invalid(err, "command", "Must have at most %d bytes", SETTING_VALUE_MAX);
    }
    if (command_split(command, &words, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_program = !str_empty(json_string_value(json_array_get(words, 0)));
    json_decref(words);
    return has_program ? STATUS_OK : error_invalid(err, "command", "Must name a program");
}

static int check_request(const Request *request, struct arena *arena, struct error *err)
{
    struct bucket bucket;
    uint64_t member = 0;
    if (instance_name_check(request->instance, err) != STATUS_OK) {
        error_field(err, "instance");
        return error_prefix(err, "instance");
    }
    if (!str_empty(request->command) && check_command(request->command, err) != STATUS_OK) {
        return error_prefix(err, "command");
    }
    if (request->timeout < 0 || request->timeout > TIMEOUT_S_MAX) {
        return error_invalid(err, "timeout", "timeout: must be between 1 and %d seconds", TIMEOUT_S_MAX);
    }
    if (!str_empty(request->target) && target_resolve(the_daemon, request->target, &member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (member != 0 && !member_online(the_daemon, member)) { /* that says nothing about the backup */
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION, "Cluster member %s is offline",
                             request->target);
    }
    return bucket_of_target(request->backup_target, arena, &bucket, err);
}

static int find_project(struct sql *sql, void *ud, struct error *err)
{
    const Request *request = ud;
    int64_t id = 0;
    return project_id(sql, request->project, &id, err);
}

static int rehearse_backup(struct rpc_call *call, const Request *request, Covey__V1__Operation **response,
                           struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    const char *project = project_or_default(request->project);
    const int checks = is_scheduler(rpc_caller(call)) ? STATUS_OK : check_request(request, arena, err);
    struct admission_request admission = {call, request};
    /* The backup may be of a project that has been deleted. */
    const bool has_project =
        daemon_read(the_daemon, DB_LINEARIZABLE, find_project, (void *)request, NULL, ERROR_IGNORED) == STATUS_OK;
    const struct op_spec op = {.kind = &rehearsal_kind,
                               .project = has_project ? project : NULL,
                               .resources_json = instance_resources(arena, project, request->instance),
                               .request = &request->base,
                               .prepare = admit_rehearsal,
                               .ud = &admission};
    return op_create_checked(call, &op, checks, response, err);
}

void backup_rehearsals_bind(void)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Api_BackupRehearsals, RehearseBackup, rehearse_backup)};
    op_register(&rehearsal_kind);
    rehearse__sweep_register();
    rpc_bind("covey.v1.BackupRehearsals", bindings, countof(bindings), NULL);
}
