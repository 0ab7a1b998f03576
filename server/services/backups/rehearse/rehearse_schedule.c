/* backups.rehearsal.schedule, and the leader's job that deletes the projects which rehearsals have left. */
#include "rehearse_run.h"

#include "server/core/base/restrictions.h"
#include "server/core/scheduler/failures.h"
#include "server/core/scheduler/run_queue.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/backups/ages.h"
#include "server/services/backups/policy.h"

enum {
    SWEEP_MS = 20000,
    TIMING_OFFSET = 4, /* gives "@daily" another time than the backup's, whose retention could delete what is read */
};

static const char *schedule_of(const struct instance *instance, const char *key)
{
    const char *value = settings_get(&instance->expanded.config, key);
    return instance->phase == PHASE_CREATED && !str_empty(value) && !str_eq(value, "@never") ? value : NULL;
}

/* With a schedule, the backup must also stay before a failure, which could otherwise come too late for it. */
int backup_rehearsal_holds(struct sql *sql, const struct instance *instance, struct arena *arena, bool *holds,
                           struct error *err)
{
    struct lasting_failure *failures = NULL;
    size_t count = 0;
    if (failures_load(sql, BACKUP_REHEARSAL_WORK, arena, &failures, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    *holds = schedule_of(instance, REHEARSAL_SCHEDULE_KEY) != NULL ||
             failures_find(failures, count, instance->id, "") != NULL;
    return STATUS_OK;
}

/* ---- the timetable ---- */

static int describe(struct sql *sql, const struct instance *instance, struct arena *arena,
                    struct timetable_entry *entry, struct error *err)
{
    struct backup_policy policy;
    if (backup_policy_load_own(sql, instance, arena, &policy, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__RehearseBackupRequest *request = arena_alloc(arena, sizeof *request);
    const char *target = policy.plan.target;
    covey__v1__rehearse_backup_request__init(request);
    request->project = (char *)instance->project;
    request->instance = (char *)instance->name;
    request->backup_target = (char *)(target != NULL ? target : "");
    entry->project = instance->project;
    entry->name = instance->name;
    entry->request = &request->base;
    entry->member = -instance->member; /* a queue of its own, so that no backup waits for a rehearsal */
    return STATUS_OK;
}

int rehearse__load_scheduled(struct sql *sql, struct arena *arena, struct instance **out, size_t *count,
                             struct error *err)
{
    int64_t used = 0;
    size_t loaded = 0;
    *out = NULL;
    *count = 0;
    if (sql_get_int(sql, &used, err,
                    "SELECT EXISTS (SELECT 1 FROM instances_config WHERE key = ?1)"
                    " OR EXISTS (SELECT 1 FROM profiles_config WHERE key = ?1)",
                    "s", REHEARSAL_SCHEDULE_KEY) != STATUS_OK ||
        (used != 0 && instances_load(sql, &(struct instance_filter){0}, true, arena, out, &loaded, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < loaded; i++) {
        if (schedule_of(&(*out)[i], REHEARSAL_SCHEDULE_KEY) != NULL) {
            (*out)[(*count)++] = (*out)[i];
        }
    }
    return STATUS_OK;
}

int64_t rehearse__due(const struct timetable_round *round, const char *schedule, int64_t instance, int64_t created_ns)
{
    return timetable_due(round, schedule, instance + TIMING_OFFSET, created_ns);
}

static int list_due(struct sql *sql, struct timetable_round *round, struct error *err)
{
    struct instance *instances = NULL;
    size_t count = 0;
    if (rehearse__load_scheduled(sql, round->arena, &instances, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct instance *one = &instances[i];
        struct timetable_entry entry = {.object = one->id};
        entry.minute = rehearse__due(round, schedule_of(one, REHEARSAL_SCHEDULE_KEY), one->id, one->created_ns);
        if (entry.minute == 0) {
            continue;
        }
        if (describe(sql, one, round->arena, &entry, err) != STATUS_OK) {
            return (int)err->code;
        }
        timetable_add(round, entry);
    }
    return STATUS_OK;
}

static int describe_waiting(struct sql *sql, struct arena *arena, struct timetable_entry *entry, struct error *err)
{
    struct instance *instance = NULL;
    struct error why = ERROR_INIT;
    const int status = instance_load_id(sql, entry->object, arena, &instance, &why);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = why;
        return status;
    }
    if (status == STATUS_OK && schedule_of(instance, REHEARSAL_SCHEDULE_KEY) != NULL) {
        return describe(sql, instance, arena, entry, err);
    }
    return STATUS_OK;
}

struct timetable backup_rehearsal_timetable = {.event = "backups.rehearsal",
                                               .noun = "instance",
                                               .key_prefix = "rehearsal",
                                               .service = "covey.v1.BackupRehearsals",
                                               .method = "RehearseBackup",
                                               .list = list_due,
                                               .describe = describe_waiting};

/* ---- scheduled operations ---- */

int rehearse__admit_scheduled(struct sql *sql, struct rpc_call *call, const Covey__V1__RehearseBackupRequest *request,
                              const char *operation, struct error *err)
{
    struct instance *instance = NULL;
    if (instance_load(sql, project_or_default(request->project), request->instance, rpc_arena(call), &instance, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    /* The queue repeats the request, and the condition `backup` says if that backup is late. */
    if (!str_empty(request->backup_target) && schedule_of(instance, "backups.schedule") != NULL &&
        !backup_is_stored(STORED_INSTANCE, instance->id)) {
        return error_set(err, STATUS_UNAVAILABLE, "The instance waits for its first backup");
    }
    return run_queue_claim(sql, rpc_caller(call), &backup_rehearsal_timetable, instance->id, operation, err);
}

static int read_permission(struct sql *sql, void *ud, struct error *err)
{
    const struct rehearsal_run *run = ud;
    int64_t project = 0;
    bool blocked = false;
    if (project_id(sql, run->source_project, &project, err) != STATUS_OK ||
        project_blocks(sql, project, "restricted.backups", &blocked, err) != STATUS_OK) {
        return (int)err->code;
    }
    return blocked ? error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                                   REHEARSAL_SCHEDULE_KEY " needs restricted.backups=allow")
                   : STATUS_OK;
}

int rehearse__check_scheduled(struct rehearsal_run *run, struct error *err)
{
    if (str_empty(run->request->backup_target)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, REHEARSAL_SCHEDULE_KEY " needs backups.target");
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_permission, run, NULL, err);
}

/* ---- the sweep ---- */

static void run_sweep(void)
{
    struct error err = ERROR_INIT;
    if (rehearse__delete_projects(NULL, 0, &err) != STATUS_OK) {
        log_warn("backups.rehearsal", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
}

void rehearse__sweep_register(void)
{
    static const struct scheduler_job job = {
        .name = "rehearsals", .interval_ms = SWEEP_MS, .run = run_sweep, .settles = true};
    scheduler_add(&job);
}
