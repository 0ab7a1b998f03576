/* See scheduler.h. */
#include "scheduler.h"

#include "failures.h"
#include "proto/core/cleanup.h"
#include "proto/core/speedup.h"
#include "proto/rpc/refusal.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/background_task.h"
#include "server/core/base/daemon.h"
#include "server/core/base/phase.h"
#include "server/model/advice.h"

#include <stdlib.h>

/* Only the controller thread uses these fields, except `job`, `task` and the last three. */
struct job_state {
    const struct scheduler_job *job;
    struct background_task task;
    bool requested; /* by is_due(), and not started since */
    bool has_started;
    int64_t started_ms;
    _Atomic bool may_be_stored; /* failures.h may have the job, perhaps from a former leader */
    _Atomic bool failing;       /* the last run has failed */
    int64_t failing_ms;         /* when the first run of that series ended; only the job's thread uses it */
};

static struct job_state jobs[SCHEDULER_JOBS_MAX];
static size_t job_count;

static thread_local struct error run_failure; /* the first one of the job that this thread runs */

void scheduler_fail(const struct error *failure)
{
    if (run_failure.code == STATUS_OK && !failure->not_leader) {
        run_failure = *failure;
    }
}

int scheduler_read(enum db_consistency consistency, db_read_fn fn, void *ud)
{
    struct error err = ERROR_INIT;
    const int status = daemon_read(the_daemon, consistency, fn, ud, NULL, &err);
    if (status != STATUS_OK) {
        scheduler_fail(&err);
    }
    return status;
}

static struct lasting_failure stored_failure(const struct job_state *state, const char *text)
{
    return (struct lasting_failure){.work = "job", .part = state->job->name, .text = text};
}

/* If this fails, the next leader only needs longer to report the job. */
static void store_result(struct job_state *state, const char *text)
{
    const struct lasting_failure failure = stored_failure(state, text);
    const int status = failure_store(&failure, ERROR_IGNORED);
    state->may_be_stored = text != NULL || status != STATUS_OK;
}

/* One failed run is no condition yet, unless it continues a series under a former leader. */
static bool keeps_failing(struct job_state *state)
{
    const struct lasting_failure failure = stored_failure(state, NULL);
    bool stored = false;
    if (!state->failing) {
        state->failing_ms = time_mono_ms();
    }
    return time_mono_ms() - state->failing_ms >= SCHEDULER_RETRY_MS ||
           (state->may_be_stored && failure_is_stored(&failure, &stored, ERROR_IGNORED) == STATUS_OK && stored);
}

static void report_run(struct job_state *state, const struct error *failure)
{
    struct condition condition = {.kind = WARNING_SCHEDULE,
                                  .part = state->job->name,
                                  .by_leader = true,
                                  .advice = PLAIN_ADVICE("Remove the cause. The job is repeated automatically.")};
    if (failure->code == STATUS_OK) {
        condition_clear(&condition);
        if (state->may_be_stored) {
            store_result(state, NULL);
        }
    } else if (keeps_failing(state)) {
        AUTO(arena_clear) struct arena arena;
        arena_init(&arena);
        const Covey__V1__Refusal *refusal = refusal_of_error(failure, &arena);
        condition.cause =
            arena_printf(&arena, "The periodic job \"%s\" keeps failing: %s", state->job->name, failure->text);
        condition.culprit = refusal != NULL ? refusal->culprit_url : NULL;
        condition_set(&condition);
        store_result(state, "It keeps failing."); /* a text that changes would cause a write for each run */
    }
    state->failing = failure->code != STATUS_OK;
}

static int64_t run_job(void *ud)
{
    struct job_state *state = ud;
    run_failure = (struct error)ERROR_INIT;
    state->job->run();
    struct error failure = run_failure;
    report_run(state, &failure);
    return BACKGROUND_DONE;
}

void scheduler_add(const struct scheduler_job *job)
{
    covey_assert(job_count < SCHEDULER_JOBS_MAX);
    covey_assert(job->interval_ms > 0 || job->is_due != NULL);
    struct job_state *state = &jobs[job_count++];
    state->job = job;
    state->task = (struct background_task){.name = job->name, .run = run_job, .ud = state};
}

static void start_if_due(struct job_state *state, int64_t now_ms)
{
    const struct scheduler_job *job = state->job;
    const int64_t elapsed_ms = state->has_started ? now_ms - state->started_ms : INT64_MAX;
    if (job->is_due != NULL && job->is_due(elapsed_ms)) {
        state->requested = true;
    }
    const bool due = state->requested || (state->failing && elapsed_ms >= SCHEDULER_RETRY_MS) ||
                     (job->interval_ms > 0 && elapsed_ms >= speedup_shorten(job->interval_ms));
    /* A running job is not requested, because only a tick knows whether this member may still run it. */
    if (!due || background_task_running(&state->task) || !background_task_request(&state->task)) {
        return; /* the next tick tries again */
    }
    state->requested = false;
    state->has_started = true;
    state->started_ms = now_ms;
}

void scheduler_tick(uint64_t term, bool serves, int64_t now_ms)
{
    static uint64_t leading_term;
    static int64_t settled_ms;
    const enum daemon_phase phase = daemon_phase();
    if (phase == DAEMON_STOPPING) {
        return;
    }
    if (term != leading_term || phase == DAEMON_STARTING) {
        leading_term = term;
        settled_ms = now_ms + SCHEDULER_SETTLE_MS;
        for (size_t i = 0; i < job_count; i++) {
            jobs[i].may_be_stored = true;
        }
    }
    for (size_t i = 0; i < job_count; i++) {
        const struct scheduler_job *job = jobs[i].job;
        if ((serves || job->while_blocked) && (!job->settles || now_ms >= settled_ms)) {
            start_if_due(&jobs[i], now_ms);
        }
    }
}
