/* See scheduler.h. */
#include "scheduler.h"

#include "server/core/base/phase.h"
#include <stdatomic.h>

/* Only the controller thread uses these fields, except `running`, which the job's thread clears. */
struct job_state {
    const struct scheduler_job *job;
    atomic_bool running;
    bool requested; /* by is_due(), and not started since */
    bool has_started;
    int64_t started_ms;
};

static struct job_state jobs[SCHEDULER_JOBS_MAX];
static size_t job_count;

void scheduler_add(const struct scheduler_job *job)
{
    covey_assert(job_count < SCHEDULER_JOBS_MAX);
    covey_assert(job->interval_ms > 0 || job->is_due != NULL);
    jobs[job_count++].job = job;
}

static void *job_main(void *ud)
{
    struct job_state *state = ud;
    state->job->run();
    atomic_store(&state->running, false);
    return NULL;
}

static void start_if_due(struct job_state *state, int64_t now_ms)
{
    const struct scheduler_job *job = state->job;
    const int64_t elapsed_ms = state->has_started ? now_ms - state->started_ms : INT64_MAX;
    if (job->is_due != NULL && job->is_due(elapsed_ms)) {
        state->requested = true;
    }
    const bool due = state->requested || (job->interval_ms > 0 && elapsed_ms >= job->interval_ms);
    if (!due || atomic_exchange(&state->running, true)) {
        return;
    }
    if (background_start(job->name, job_main, state) != 0) {
        atomic_store(&state->running, false); /* the next tick tries again */
        return;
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
    }
    for (size_t i = 0; i < job_count; i++) {
        const struct scheduler_job *job = jobs[i].job;
        if ((serves || job->while_blocked) && (!job->settles || now_ms >= settled_ms)) {
            start_if_due(&jobs[i], now_ms);
        }
    }
}
