/* Jobs that keep automatic work waiting, and the metrics of jobs. Runs on the leader. */
#include "job_checks.h"

#include "health.h"
#include "server/agent/system/conditions.h"
#include "server/core/operations/job_list.h"
#include "server/core/operations/job_report.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/advice.h"

enum {
    CHECK_MS = 5 * 1000,
    URGENT_DELAY_MS = 30 * 1000, /* of work that brings an instance back, or takes it off a member */
    DELAY_MS = 5 * 60 * 1000,    /* of snapshots, replicas and changes, which an ordinary move delays too */
};

static bool delays_too_long(const struct job_report *job)
{
    const bool is_urgent = job->delayed.kind == JOB_MIGRATE || job->delayed.kind == JOB_DUE_START;
    /* Automatic work gives up at DELAY_MS, and may have looked for the last time a little earlier. */
    return job->delay_ms >= (is_urgent ? URGENT_DELAY_MS : DELAY_MS - JOB_WAIT_USER_MS);
}

static const char *name_work(enum job_kind kind, struct arena *arena)
{
    if (kind == JOB_MIGRATE) {
        return "an evacuation, restore, rebalance or failover";
    }
    return kind == JOB_DUE_START ? "a start that is due"
                                 : arena_printf(arena, "the automatic job \"%s\"", job_kind_info(kind)->name);
}

static const char *name_owner(const struct job_report *job, struct arena *arena)
{
    const struct job_owner *owner = &job->owner;
    const char *caller = str_empty(owner->caller) ? "" : arena_printf(arena, " of %s", owner->caller);
    if (owner->description == NULL) {
        return arena_printf(arena, "The background job \"%s\"", job_kind_info(job->claims->kind)->name);
    }
    return str_empty(owner->operation)
               ? arena_printf(arena, "A call%s to %s", caller, owner->description)
               : arena_printf(arena, "Operation %s%s (%s)", owner->operation, caller, owner->description);
}

struct delays {
    struct findings findings;
    const struct job_report *jobs;
    size_t count;
};

static int add_delay(struct sql *sql, const struct job_report *job, struct findings *findings, struct error *err)
{
    struct arena *arena = findings->arena;
    struct job_object_name object;
    if (job_read_object(sql, &job->delayed, arena, &object, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct condition condition = {
        .kind = WARNING_JOB_BLOCKS,
        .object = job_kind_object(job->delayed.kind) == JOB_ON_VOLUME ? CONDITION_VOLUME : CONDITION_INSTANCE,
        .project = object.project,
        .pool = object.pool,
        .name = object.name,
        .part = job->owner.operation,
        .by_leader = true,
        .cause =
            arena_printf(arena, "%s keeps %s waiting", name_owner(job, arena), name_work(job->delayed.kind, arena)),
        .advice = job->owner.may_cancel ? advise(arena, "Wait for that operation, or cancel it with %p.",
                                                 ACTION(arena, OPERATION_DELETE, .name = job->owner.operation))
                                        : NULL};
    if (object.name != NULL) {
        findings_add(findings, condition);
    }
    return STATUS_OK;
}

static int read_delays(struct sql *sql, void *ud, struct error *err)
{
    struct delays *delays = ud;
    for (const struct job_report *job = delays->jobs; job < delays->jobs + delays->count; job++) {
        if (delays_too_long(job) && add_delay(sql, job, &delays->findings, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int check_jobs(struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* an older result must not replace a newer one */
    struct arena arena;
    struct job_report *jobs = NULL;
    arena_init(&arena);
    pthread_mutex_lock(&lock);
    const size_t count = jobs_report(&arena, &jobs);
    struct delays delays = {.findings = {.arena = &arena}, .jobs = jobs, .count = count};
    const int status = count > 0 ? daemon_read(the_daemon, DB_LOCAL, read_delays, &delays, NULL, err) : STATUS_OK;
    if (status == STATUS_OK) {
        conditions_replace(WARNING_JOB_BLOCKS, true, delays.findings.list, delays.findings.count);
    }
    pthread_mutex_unlock(&lock);
    arena_clear(&arena);
    return status;
}

/* An idle cluster starts no thread for this. */
static bool is_check_due(int64_t elapsed_ms)
{
    static bool had_delay; /* the controller thread's */
    struct arena arena;
    struct job_report *jobs = NULL;
    bool has_delay = false;
    if (elapsed_ms < CHECK_MS) {
        return false;
    }
    arena_init(&arena);
    for (size_t i = jobs_report(&arena, &jobs); i > 0; i--) {
        has_delay = has_delay || delays_too_long(&jobs[i - 1]);
    }
    arena_clear(&arena);
    const bool is_due = has_delay || had_delay;
    had_delay = has_delay;
    return is_due;
}

static void run_check(void)
{
    struct error err = ERROR_INIT;
    if (check_jobs(&err) != STATUS_OK) {
        scheduler_fail(&err);
    }
}

void job_checks_register(void)
{
    static const struct scheduler_job job = {.name = "health.jobs", .is_due = is_check_due, .run = run_check};
    scheduler_add(&job);
}

/* ---- metrics ---- */

void add_job_metrics(struct cluster_samples *samples, struct arena *arena)
{
    struct {
        uint64_t running, waiting;
        int64_t oldest_ms;
    } kinds[JOB_KINDS] = {0};
    struct job_report *jobs = NULL;
    for (size_t i = jobs_report(arena, &jobs); i > 0; i--) {
        const struct job_report *job = &jobs[i - 1];
        const enum job_kind kind = job->claims->kind;
        kinds[kind].running += job->is_running;
        kinds[kind].waiting += !job->is_running;
        if (job->is_running && job->age_ms > kinds[kind].oldest_ms) {
            kinds[kind].oldest_ms = job->age_ms;
        }
    }
    for (enum job_kind kind = 0; kind < JOB_KINDS; kind++) {
        const char *labels[CLUSTER_LABELS_MAX] = {job_kind_object(kind) == JOB_ON_VOLUME ? "volume" : "instance",
                                                  job_kind_info(kind)->name};
        if (kinds[kind].running + kinds[kind].waiting > 0) {
            cluster_labeled_sample(samples, METRIC_JOBS_RUNNING, labels, kinds[kind].running);
            cluster_labeled_sample(samples, METRIC_JOBS_WAITING, labels, kinds[kind].waiting);
            cluster_labeled_sample(samples, METRIC_JOB_AGE, labels, (uint64_t)kinds[kind].oldest_ms / 1000);
        }
    }
    cluster_sample(samples, METRIC_JOBS_REFUSED, NULL, NULL, jobs_refused());
}
