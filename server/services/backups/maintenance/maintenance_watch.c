/* The leader's job that starts the scheduled verifications and prunes, and reports their conditions. A task is due when
 * a scheduled time has passed since the target last recorded its completion. A run that was missed or has failed is
 * therefore made up for, by whichever member leads. See maintenance.h. */
#include "maintenance.h"

#include "proto/core/speedup.h"
#include "proto/core/time_units.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/threads.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/failures.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/scheduler/self_request.h"
#include "server/model/advice.h"
#include "server/services/volumes/admission.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    ROUND_MS = 60 * 1000,
    ROUND_GAP_MS = 1000,        /* between rounds that tasks or settings ask for */
    SURVEY_MS = 15 * 60 * 1000, /* between the surveys of a target */
    RETRY_MS = 3600 * 1000,     /* after a task has failed; it doubles, because each attempt downloads data */
    RETRY_DOUBLINGS_MAX = 4,
    START_MS = 60 * 1000, /* for a requested task to begin */
    OVERDUE_MS = 24 * 3600 * 1000,
    CATCH_UP_MS = 2 * 60 * 1000, /* for an overdue task, as after a downtime, before it is reported */
    WAIT_MS = 200,
};

struct task {
    /* Protected by the lock. */
    int64_t not_before_ms; /* monotonic */
    unsigned failures;     /* in a row */
    /* Only the job uses the rest. */
    int64_t since_ms;   /* the oldest completion among the groups; 0 if the task concerns none */
    int64_t checked_ms; /* no scheduled time lies between these two */
    int64_t due_ms;     /* monotonic: since when the task is known to be due, or 0 */
    bool has_no_work;   /* the last survey has found nothing that the task could fail on */
};

struct target { /* never freed */
    struct target *next;
    char *name;
    /* Protected by the lock. */
    bool busy, changed;
    struct task tasks[MAINTENANCE_TASKS];
    /* Only the job uses the rest. */
    char settings[65]; /* a digest of them and of the term */
    int64_t surveyed_ms;
    char *damage, *unchecked; /* see struct survey_report */
    bool is_damage_certain;
};

/* Their failures are stored with the target's name as the part. */
static const char *const works[MAINTENANCE_TASKS] = {"backups.verify", "backups.prune"};

static struct waitable_lock lock; /* protects the list */
static struct target *targets;
static atomic_bool round_is_due, has_deletions;

/* The caller holds the lock. */
static struct target *target_named(const char *name)
{
    struct target *target = targets;
    while (target != NULL && !str_eq(target->name, name)) {
        target = target->next;
    }
    if (target == NULL) {
        target = xcalloc(1, sizeof *target);
        target->name = xstrdup(name);
        target->next = targets;
        targets = target;
    }
    return target;
}

/* ---- what the operations report ---- */

int maintenance_watch_begin(struct op *op, const char *name, struct error *err)
{
    for (bool begun = false; !begun;) {
        if (restic_check_operation(op, err) != STATUS_OK) {
            return (int)err->code;
        }
        pthread_mutex_lock(&lock.mutex);
        struct target *target = target_named(name);
        begun = !target->busy;
        target->busy = true;
        if (!begun) {
            waitable_lock_wait(&lock, WAIT_MS);
        }
        pthread_mutex_unlock(&lock.mutex);
    }
    return STATUS_OK;
}

static void store_failure(const char *name, enum maintenance_task task, const char *text)
{
    struct error err = ERROR_INIT;
    if (failure_store(&(struct lasting_failure){.work = works[task], .part = name, .text = text}, &err) != STATUS_OK) {
        log_warn("backup.maintenance", "target=%s error=\"%s\"", name, err.text); /* the next leader repeats the task */
    }
}

void maintenance_watch_end(const char *name, enum maintenance_task task, bool scheduled, int status,
                           const struct error *failure)
{
    /* A scheduled task that an administrator has cancelled must not begin again at once. */
    const bool is_cancelled = status == STATUS_CANCELLED;
    const bool has_failed = status != STATUS_OK && (is_cancelled ? scheduled : !maintenance_is_interrupted(failure)) &&
                            (scheduled || task == TASK_VERIFY);
    if (status == STATUS_OK || has_failed) {
        store_failure(name, task, has_failed ? failure->text : NULL);
    }
    pthread_mutex_lock(&lock.mutex);
    struct target *target = target_named(name);
    struct task *ended = &target->tasks[task];
    target->busy = false;
    target->changed = true;
    if (status == STATUS_OK) {
        ended->not_before_ms = 0;
        ended->failures = 0;
    } else if (has_failed && scheduled) {
        ended->not_before_ms = time_mono_ms() + speedup_shorten((int64_t)RETRY_MS << ended->failures);
        ended->failures += ended->failures < RETRY_DOUBLINGS_MAX;
    }
    pthread_cond_broadcast(&lock.changed);
    pthread_mutex_unlock(&lock.mutex);
    atomic_store(&round_is_due, true);
    if (task == TASK_VERIFY) {
        backup_watch_deletion(); /* a damaged backup no longer counts as an object's newest */
    }
}

void maintenance_watch_change(const char *name)
{
    pthread_mutex_lock(&lock.mutex);
    target_named(name)->changed = true;
    pthread_mutex_unlock(&lock.mutex);
    atomic_store(&round_is_due, true);
}

void restic_watch_deletion(void)
{
    atomic_store(&has_deletions, true);
    atomic_store(&round_is_due, true);
}

/* ---- a round ---- */

struct round {
    struct arena arena;
    int64_t now_ms;
    bool has_deletions;
    struct lasting_failure *failures[MAINTENANCE_TASKS];
    size_t failure_counts[MAINTENANCE_TASKS];
    struct condition *found;
    size_t count;
};

static struct condition *add_condition(struct round *round, enum warning_kind kind, const char *part, const char *cause)
{
    round->found = arena_grow(&round->arena, round->found, round->count, sizeof *round->found);
    round->found[round->count] =
        (struct condition){.kind = kind, .object = CONDITION_HOST, .part = part, .cause = cause};
    return &round->found[round->count++];
}

static void replace_text(char **text, const char *next)
{
    free(*text);
    *text = next != NULL ? xstrdup(next) : NULL;
}

/* After a failure, the target keeps the results of its last survey. So it does while some of them are unreadable. */
static int survey_target(struct round *round, const struct bucket *bucket, struct target *target, struct error *err)
{
    struct target_survey survey;
    if (survey_read(bucket, &round->arena, &survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (enum maintenance_task task = 0; task < MAINTENANCE_TASKS; task++) {
        int64_t oldest_ms = 0, since_ms = 0;
        for (size_t i = 0; i < survey.count; i++) {
            if (group_is_scheduled(&survey.groups[i], task, &since_ms) && (oldest_ms == 0 || since_ms < oldest_ms)) {
                oldest_ms = since_ms;
            }
        }
        target->tasks[task].has_no_work = task == TASK_PRUNE ? oldest_ms == 0 : survey.count == 0;
        if (oldest_ms != target->tasks[task].since_ms) {
            target->tasks[task].since_ms = target->tasks[task].checked_ms = oldest_ms;
        }
    }
    const struct survey_report report = survey_describe(&survey, &round->arena);
    if (report.damage != NULL || report.obstacle == NULL) {
        replace_text(&target->damage, report.damage);
        target->is_damage_certain = report.is_certain;
    }
    replace_text(&target->unchecked, report.unchecked != NULL
                                         ? arena_printf(&round->arena, "%s has %s", bucket->label, report.unchecked)
                                         : report.obstacle);
    return STATUS_OK;
}

/* New settings may have repaired a failure, and an earlier leadership's results are outdated. Returns whether the
 * target needs a survey. */
static bool follow_changes(struct round *round, struct target *target)
{
    const struct settings keys = bucket_settings(target->name, &round->arena);
    const char *text = arena_printf(&round->arena, "%" PRIu64, daemon_term(the_daemon));
    char digest[65];
    for (size_t i = 0; i < keys.count; i++) {
        text = arena_printf(&round->arena, "%s\n%s=%s", text, keys.items[i].key, keys.items[i].value);
    }
    sha256_hex(text, strlen(text), digest);
    const bool is_new = !str_eq(digest, target->settings);
    memcpy(target->settings, digest, sizeof digest);
    pthread_mutex_lock(&lock.mutex);
    for (size_t i = 0; i < MAINTENANCE_TASKS && is_new; i++) {
        target->tasks[i] = (struct task){0};
    }
    const bool changed = target->changed;
    target->changed = false;
    pthread_mutex_unlock(&lock.mutex);
    return is_new || changed || (round->has_deletions && (target->damage != NULL || target->unchecked != NULL)) ||
           target->surveyed_ms == 0 || time_mono_ms() - target->surveyed_ms >= speedup_shorten(SURVEY_MS);
}

static int request_task(struct round *round, const struct bucket *bucket, enum maintenance_task task, struct error *err)
{
    Covey__V1__VerifyBackupsRequest verify = COVEY__V1__VERIFY_BACKUPS_REQUEST__INIT;
    Covey__V1__PruneBackupsRequest prune = COVEY__V1__PRUNE_BACKUPS_REQUEST__INIT;
    verify.backup_target = prune.backup_target = (char *)bucket->name;
    verify.scheduled = prune.scheduled = true;
    verify.percent = bucket->verify_percent;
    const char *method = task == TASK_VERIFY ? "VerifyBackups" : "PruneBackups";
    const struct self_request request = {
        .service = "covey.v1.BackupRepositories",
        .method = method,
        .request = task == TASK_VERIFY ? &verify.base : &prune.base,
        .scheduled = true,
        .key = arena_printf(&round->arena, "%s %s %" PRId64, method, bucket->name, round->now_ms)};
    return self_request_send(&request, &round->arena, err);
}

/* Starts the task if it is due. Returns why it cannot start, or NULL. `obstacle` says why the target could not be
 * surveyed, or is "". */
static const char *start_task(struct round *round, const struct bucket *bucket, struct target *target,
                              enum maintenance_task number, const char *obstacle)
{
    struct task *task = &target->tasks[number];
    if (task->since_ms == 0 || config_restore_unconfirmed()) {
        task->due_ms = 0;
        return NULL;
    }
    if (!maintenance_is_due(bucket, number, task->checked_ms, round->now_ms)) {
        task->checked_ms = round->now_ms;
        task->due_ms = 0;
        return NULL;
    }
    task->due_ms = task->due_ms != 0 ? task->due_ms : time_mono_ms();
    if (*obstacle != '\0') {
        return obstacle;
    }
    pthread_mutex_lock(&lock.mutex);
    const bool starts = !target->busy && !target->changed && time_mono_ms() >= task->not_before_ms;
    if (starts) {
        task->not_before_ms = time_mono_ms() + START_MS;
    }
    pthread_mutex_unlock(&lock.mutex);
    struct error err = ERROR_INIT;
    return starts && request_task(round, bucket, number, &err) != STATUS_OK ? arena_strdup(&round->arena, err.text)
                                                                            : NULL;
}

/* Whether a task has ended since the last survey, which may then be outdated. */
static bool has_changed(struct target *target)
{
    pthread_mutex_lock(&lock.mutex);
    const bool changed = target->busy || target->changed;
    pthread_mutex_unlock(&lock.mutex);
    return changed;
}

static void check_task(struct round *round, const struct bucket *bucket, struct target *target,
                       enum maintenance_task number, const char *obstacle)
{
    const struct task *task = &target->tasks[number];
    struct arena *arena = &round->arena;
    const struct lasting_failure *stored =
        failures_find(round->failures[number], round->failure_counts[number], 0, bucket->name);
    const char *failure = start_task(round, bucket, target, number, obstacle);
    if (failure != NULL &&
        stored == NULL) { /* the next leader cannot tell what is due in a target that it cannot read */
        store_failure(bucket->name, number, failure);
    }
    if (stored != NULL && task->has_no_work && *obstacle == '\0' && !has_changed(target)) {
        store_failure(bucket->name, number, NULL); /* no later run could end it */
    } else if (failure == NULL && stored != NULL) {
        failure = stored->text;
    }
    if (failure == NULL && number == TASK_VERIFY) {
        failure = target->unchecked;
    }
    const char *work = number == TASK_VERIFY ? "verification" : "pruning";
    const char *part = arena_printf(arena, "%s/%s", bucket->name, work);
    const char *cause = NULL;
    if (failure != NULL) {
        cause = arena_printf(arena, "The %s of backup target \"%s\" has failed: %s", work, bucket->name, failure);
    } else if (task->due_ms != 0 && time_mono_ms() - task->due_ms >= speedup_shorten(CATCH_UP_MS) &&
               maintenance_is_due(bucket, number, task->checked_ms, round->now_ms - OVERDUE_MS)) {
        cause = arena_printf(arena, "The %s of backup target \"%s\" is more than a day late.", work, bucket->name);
    }
    if (cause != NULL) {
        add_condition(round, WARNING_BACKUP_MAINTENANCE, part, cause)->advice =
            advise(arena, "%s %p.", failure != NULL ? "Correct the reported error, and run" : "Run",
                   number == TASK_VERIFY ? ACTION(arena, BACKUP_VERIFY, .backup_target = bucket->name)
                                         : ACTION(arena, BACKUP_PRUNE, .backup_target = bucket->name));
    }
}

static void check_target(struct round *round, const struct bucket *bucket)
{
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&lock.mutex);
    struct target *target = target_named(bucket->name);
    pthread_mutex_unlock(&lock.mutex);
    if (follow_changes(round, target)) {
        target->surveyed_ms = survey_target(round, bucket, target, &err) == STATUS_OK ? time_mono_ms() : 0;
    }
    if (target->damage != NULL) {
        struct condition *damage =
            add_condition(round, WARNING_BACKUP_DAMAGED, bucket->name,
                          arena_printf(&round->arena, "%s has %s.", bucket->label, target->damage));
        damage->advice =
            advise(&round->arena, "Check the target's storage, %sand run %p. %p",
                   target->is_damage_certain ? "create new backups, " : "",
                   ACTION(&round->arena, BACKUP_VERIFY, .backup_target = bucket->name),
                   target->is_damage_certain
                       ? last_resort(&round->arena,
                                     "Delete the backups that remain damaged. Their undamaged files are then gone too.")
                       : PLAIN_ADVICE("Keep all backups until then."));
    }
    if (bucket->format == BACKUP_FORMAT_RESTIC) {
        check_task(round, bucket, target, TASK_PRUNE, err.text);
    }
    check_task(round, bucket, target, TASK_VERIFY, err.text);
}

static int read_failures(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    for (size_t i = 0; i < MAINTENANCE_TASKS; i++) {
        if (failures_load(sql, works[i], &round->arena, &round->failures[i], &round->failure_counts[i], err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void forget_removed_targets(struct round *round)
{
    for (enum maintenance_task task = 0; task < MAINTENANCE_TASKS; task++) {
        for (size_t i = 0; i < round->failure_counts[task]; i++) {
            const char *name = round->failures[task][i].part;
            if (bucket_settings(name, &round->arena).count == 0) {
                store_failure(name, task, NULL);
            }
        }
    }
}

static void check_targets(struct round *round)
{
    const char **names = NULL;
    const size_t count = bucket_target_names(&round->arena, &names);
    for (size_t i = 0; i < count; i++) {
        struct bucket bucket;
        if (bucket_of_target(names[i], &round->arena, &bucket, ERROR_IGNORED) == STATUS_OK) {
            check_target(round, &bucket);
        }
    }
    forget_removed_targets(round);
    if (daemon_leads(the_daemon)) { /* a survey can take longer than a leadership */
        conditions_replace(WARNING_BACKUP_DAMAGED, true, round->found, round->count);
        conditions_replace(WARNING_BACKUP_MAINTENANCE, true, round->found, round->count);
    }
}

static void run_round(void)
{
    struct round round = {.now_ms = time_unix_ns() / NS_PER_MS,
                          .has_deletions = atomic_exchange(&has_deletions, false)};
    arena_init(&round.arena);
    if (daemon_read(the_daemon, DB_LOCAL, read_failures, &round, NULL, ERROR_IGNORED) == STATUS_OK) {
        check_targets(&round); /* otherwise the conditions stay until the next round */
    }
    arena_clear(&round.arena);
}

/* The server's keys arrive with the view. */
static bool is_round_due(int64_t elapsed_ms)
{
    static uint64_t seen_revision;
    const struct view *view = view_get();
    if (view->message->revision != seen_revision) {
        seen_revision = view->message->revision;
        atomic_store(&round_is_due, true);
    }
    view_unref(view);
    return elapsed_ms >= ROUND_GAP_MS && atomic_exchange(&round_is_due, false);
}

void restic_watch_register(void)
{
    static const struct scheduler_job job = {
        .name = "restic.watch", .interval_ms = ROUND_MS, .is_due = is_round_due, .run = run_round};
    waitable_lock_init(&lock);
    scheduler_add(&job);
}
