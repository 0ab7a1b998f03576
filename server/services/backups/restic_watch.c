/* The leader's job that starts the scheduled verifications and prunes, and reports their conditions. A task is due when
 * a scheduled time has passed since the target last recorded its completion. A run that was missed or has failed is
 * therefore made up for, by whichever member leads. See restic.h. */
#include "restic.h"

#include "proto/core/speedup.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/threads.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/scheduler/self_request.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    ROUND_MS = 60 * 1000,
    ROUND_GAP_MS = 1000,        /* between rounds that tasks or settings ask for */
    SURVEY_MS = 15 * 60 * 1000, /* between the surveys of a target */
    RETRY_MS = 3600 * 1000,     /* after a scheduled task has failed */
    START_MS = 60 * 1000,       /* for a requested task to begin */
    OVERDUE_MS = 24 * 3600 * 1000,
    WAIT_MS = 200,
    NS_PER_MS = 1000000,
};

struct task {
    /* Protected by the lock. */
    int64_t not_before_ms; /* monotonic */
    char failure[ERROR_TEXT_MAX];
    /* Only the job uses the rest. */
    int64_t since_ms;   /* the oldest completion among the repositories; 0 if the task concerns none */
    int64_t checked_ms; /* no scheduled time lies between these two */
};

struct target { /* never freed */
    struct target *next;
    char *name;
    /* Protected by the lock. */
    bool busy, changed;
    struct task tasks[RESTIC_TASKS];
    /* Only the job uses the rest. */
    char settings[65]; /* a digest of them and of the term */
    int64_t surveyed_ms;
    char *damage; /* or NULL */
};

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

int restic_watch_begin(struct op *op, const char *name, struct error *err)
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

void restic_watch_end(const char *name, enum restic_task task, bool scheduled, int status, const struct error *failure)
{
    pthread_mutex_lock(&lock.mutex);
    struct target *target = target_named(name);
    struct task *ended = &target->tasks[task];
    target->busy = false;
    target->changed = true;
    if (status == STATUS_OK) {
        ended->not_before_ms = 0;
        *ended->failure = '\0';
    } else if (scheduled && failure->code != STATUS_UNKNOWN && !failure->not_leader) {
        ended->not_before_ms = time_mono_ms() + speedup_shorten(RETRY_MS);
        memcpy(ended->failure, failure->text, sizeof ended->failure);
    }
    pthread_cond_broadcast(&lock.changed);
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
    struct condition *found;
    size_t count;
};

static void add_condition(struct round *round, enum warning_kind kind, const char *part, const char *cause)
{
    round->found = arena_grow(&round->arena, round->found, round->count, sizeof *round->found);
    round->found[round->count++] =
        (struct condition){.kind = kind, .object = CONDITION_HOST, .part = part, .cause = cause};
}

/* After a failure, the target keeps the results of its last survey. */
static int survey_target(struct round *round, const struct bucket *bucket, struct target *target, struct error *err)
{
    struct restic_survey *list = NULL;
    size_t count = 0;
    if (restic_survey(bucket, &round->arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (enum restic_task task = 0; task < RESTIC_TASKS; task++) {
        int64_t oldest_ms = 0, since_ms = 0;
        for (size_t i = 0; i < count; i++) {
            if (restic_is_scheduled(&list[i], task, &since_ms) && (oldest_ms == 0 || since_ms < oldest_ms)) {
                oldest_ms = since_ms;
            }
        }
        if (oldest_ms != target->tasks[task].since_ms) {
            target->tasks[task].since_ms = target->tasks[task].checked_ms = oldest_ms;
        }
    }
    const char *damage = restic_describe_damage(list, count, &round->arena);
    free(target->damage);
    target->damage = damage != NULL ? xstrdup(damage) : NULL;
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
    for (size_t i = 0; i < RESTIC_TASKS && is_new; i++) {
        target->tasks[i] = (struct task){0};
    }
    const bool changed = target->changed;
    target->changed = false;
    pthread_mutex_unlock(&lock.mutex);
    return is_new || changed || (round->has_deletions && target->damage != NULL) || target->surveyed_ms == 0 ||
           time_mono_ms() - target->surveyed_ms >= speedup_shorten(SURVEY_MS);
}

static int request_task(struct round *round, const struct bucket *bucket, enum restic_task task, struct error *err)
{
    Covey__V1__VerifyBackupsRequest verify = COVEY__V1__VERIFY_BACKUPS_REQUEST__INIT;
    Covey__V1__PruneBackupsRequest prune = COVEY__V1__PRUNE_BACKUPS_REQUEST__INIT;
    verify.backup_target = prune.backup_target = (char *)bucket->name;
    verify.scheduled = prune.scheduled = true;
    verify.percent = bucket->verify_percent;
    const char *method = task == RESTIC_VERIFY ? "VerifyBackups" : "PruneBackups";
    const struct self_request request = {
        .service = "covey.v1.BackupRepositories",
        .method = method,
        .request = task == RESTIC_VERIFY ? &verify.base : &prune.base,
        .scheduled = true,
        .key = arena_printf(&round->arena, "%s %s %" PRId64, method, bucket->name, round->now_ms)};
    return self_request_send(&request, &round->arena, err);
}

/* `obstacle` says why the target could not be surveyed, or is "". */
static void check_task(struct round *round, const struct bucket *bucket, struct target *target, enum restic_task number,
                       const char *obstacle)
{
    struct task *task = &target->tasks[number];
    struct arena *arena = &round->arena;
    if (task->since_ms == 0 || config_restore_unconfirmed()) {
        return;
    }
    if (!restic_is_due(bucket, number, task->checked_ms, round->now_ms)) {
        task->checked_ms = round->now_ms;
        return;
    }
    pthread_mutex_lock(&lock.mutex);
    const char *failure = arena_strdup(arena, *obstacle != '\0' ? obstacle : task->failure);
    const bool starts = *obstacle == '\0' && !target->busy && !target->changed && time_mono_ms() >= task->not_before_ms;
    if (starts) {
        task->not_before_ms = time_mono_ms() + START_MS;
    }
    pthread_mutex_unlock(&lock.mutex);
    struct error err = ERROR_INIT;
    if (starts && request_task(round, bucket, number, &err) != STATUS_OK) {
        failure = arena_strdup(arena, err.text);
    }
    const char *work = number == RESTIC_VERIFY ? "verification" : "pruning";
    const char *part = arena_printf(arena, "%s/%s", bucket->name, work);
    if (*failure != '\0') {
        add_condition(
            round, WARNING_BACKUP_MAINTENANCE, part,
            arena_printf(arena, "The %s of backup target \"%s\" has failed: %s", work, bucket->name, failure));
    } else if (restic_is_due(bucket, number, task->checked_ms, round->now_ms - OVERDUE_MS)) {
        add_condition(
            round, WARNING_BACKUP_MAINTENANCE, part,
            arena_printf(arena, "The %s of backup target \"%s\" is more than a day late.", work, bucket->name));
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
        add_condition(round, WARNING_BACKUP_DAMAGED, bucket->name,
                      arena_printf(&round->arena, "%s has %s.", bucket->label, target->damage));
    }
    check_task(round, bucket, target, RESTIC_PRUNE, err.text);
    check_task(round, bucket, target, RESTIC_VERIFY, err.text);
}

static void run_round(void)
{
    struct round round = {.now_ms = time_unix_ns() / NS_PER_MS,
                          .has_deletions = atomic_exchange(&has_deletions, false)};
    const char **names = NULL;
    arena_init(&round.arena);
    const size_t count = bucket_target_names(&round.arena, &names);
    for (size_t i = 0; i < count; i++) {
        struct bucket bucket;
        if (bucket_of_target(names[i], &round.arena, &bucket, ERROR_IGNORED) == STATUS_OK &&
            bucket.format == BACKUP_FORMAT_RESTIC) {
            check_target(&round, &bucket);
        }
    }
    if (daemon_leads(the_daemon)) { /* a survey can take longer than a leadership */
        conditions_replace(WARNING_BACKUP_DAMAGED, true, round.found, round.count);
        conditions_replace(WARNING_BACKUP_MAINTENANCE, true, round.found, round.count);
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
