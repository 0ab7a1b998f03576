/* See parallel.h. */
#include "parallel.h"

#include "machines.h"
#include "server/core/base/keys.h"
#include "server/core/operations/branch.h"
#include "start_order.h"
#include "unattended.h"

#include <pthread.h>

enum { START_ORDER_POLL_MS = 50 };

struct batch {
    struct transfer *transfer;
    transfer_step *step;
    struct job *jobs;
    size_t count;
    size_t running; /* the operation's worker owns these two */
    bool proven;    /* a step for a running instance has ended */
    bool second_pass;
    pthread_mutex_t lock; /* protects the rest, and the jobs' `state` and `ready_ms` */
    pthread_cond_t changed;
    size_t done;
    struct error failure;
};

enum job_state { JOB_IDLE, JOB_DECIDING, JOB_WORKING, JOB_ENDED };

struct job {
    struct batch *batch;
    const struct start_slot *slot;
    int64_t ready_ms; /* when the instances that wait for this one may start; INT64_MAX until that is known */
    enum job_state state;
    struct op_branch *branch;
    struct transfer transfer; /* its outcomes live in the branch's arena */
    bool deferred;
    Outcome *outcome; /* a copy in the operation's arena, or NULL */
};

/* ---- on the threads of the steps ---- */

/* A failure after which the operation runs again has precedence, because only that run settles what is unknown. */
static void note_failure(struct batch *batch, const struct error *failure)
{
    pthread_mutex_lock(&batch->lock);
    if (batch->failure.code == STATUS_OK ||
        (relocation_resumes_after(failure) && !relocation_resumes_after(&batch->failure))) {
        batch->failure = *failure;
    }
    pthread_mutex_unlock(&batch->lock);
}

static int check_batch(struct batch *batch, struct error *err)
{
    const struct transfer *transfer = batch->transfer;
    pthread_mutex_lock(&batch->lock);
    const bool ends =
        batch->failure.code != STATUS_OK && (!transfer->persists || relocation_resumes_after(&batch->failure));
    pthread_mutex_unlock(&batch->lock);
    if (ends) {
        return error_set(err, STATUS_ABORTED, "Cancelled after the failure of another instance");
    }
    return transfer->cause == TRANSFER_BEFORE_SHUTDOWN ? unattended_check_time(transfer, err) : STATUS_OK;
}

static struct job *job_of(const struct held *held)
{
    return ((const struct transfer *)held->ud)->job;
}

static int may_stop(struct held *held, struct error *err)
{
    return check_batch(job_of(held)->batch, err);
}

static void show_progress(struct held *held, const char *verb, const char *preposition, const char *place)
{
    struct job *job = job_of(held);
    struct batch *batch = job->batch;
    const char *where = place != NULL ? arena_printf(&held->arena, " %s \"%s\"", preposition, place) : "";
    pthread_mutex_lock(&batch->lock);
    const size_t done = batch->done;
    pthread_mutex_unlock(&batch->lock);
    op_set_metadata(held->op, job->transfer.progress != NULL ? job->transfer.progress : "evacuation_progress",
                    json_sprintf("%s \"%s\" in project \"%s\"%s (%zu of %zu done)", verb, held->instance->name,
                                 held->instance->project, where, done, batch->count));
    pthread_mutex_lock(&batch->lock);
    job->state = JOB_WORKING;
    pthread_cond_signal(&batch->changed);
    pthread_mutex_unlock(&batch->lock);
}

static bool has_start_turn(const struct job *job)
{
    const int64_t now_ms = time_mono_ms();
    const struct job *earlier = job->batch->jobs;
    pthread_mutex_lock(&job->batch->lock);
    while (earlier < job && (earlier->ready_ms <= now_ms || !start_order_waits(earlier->slot, job->slot))) {
        earlier++;
    }
    pthread_mutex_unlock(&job->batch->lock);
    return earlier == job;
}

/* When the operation is about to end, the order no longer keeps an instance waiting. */
static int await_start_order(struct held *held, struct error *err)
{
    struct job *job = job_of(held);
    outcomes_entry(&job->transfer.outcomes, held->instance)->was_running |=
        power_should_run(held->instance->power.state);
    if (has_start_turn(job)) {
        return STATUS_OK;
    }
    show_progress(held, "Waiting for the turn of", NULL, NULL);
    while (!has_start_turn(job) && !op_cancelled(held->op) && may_stop(held, ERROR_IGNORED) == STATUS_OK) {
        if (!daemon_leads(the_daemon) || !background_pause(START_ORDER_POLL_MS)) {
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
    }
    return STATUS_OK;
}

static void note_start(struct held *held, const struct error *result)
{
    struct job *job = job_of(held);
    if (result->code == STATUS_OK) {
        pthread_mutex_lock(&job->batch->lock);
        job->ready_ms = time_mono_ms() + job->slot->delay_ms;
        pthread_mutex_unlock(&job->batch->lock);
    } else if (instance_stays_stopped(held->instance)) { /* a user has stopped it meanwhile */
        outcomes_entry(&job->transfer.outcomes, held->instance)->was_running = false;
    } else {
        outcomes_explain(&job->transfer.outcomes, held->instance,
                         arena_printf(&held->arena, "the start failed: %s", result->text));
    }
}

static void run_job(struct op *branch, void *ud)
{
    static const struct held_owner owner = {show_progress, may_stop, await_start_order, note_start};
    struct job *job = ud;
    struct batch *batch = job->batch;
    struct error err = ERROR_INIT;
    struct held held = {.op = branch,
                        .id = job->slot->instance,
                        .priority = job->transfer.cause == TRANSFER_BEFORE_SHUTDOWN ? STOP_SHUTDOWN : STOP_PLANNED,
                        .owner = &owner,
                        .ud = &job->transfer};
    arena_init(&held.arena);
    job->transfer.op = branch;
    job->transfer.outcomes = (struct outcomes){.arena = op_arena(branch)};
    int status = held_lock(&held, &err);
    if (status == STATUS_OK && !held.gone) {
        status = held_forgive_deletion(&held, batch->step(&job->transfer, &held, &err), &err);
    }
    if (status != STATUS_OK) {
        note_failure(batch, &err);
    }
    held_release(&held);
    pthread_mutex_lock(&batch->lock);
    batch->done += !job->deferred;
    job->ready_ms = job->ready_ms == INT64_MAX ? 0 : job->ready_ms;
    job->state = JOB_ENDED;
    pthread_cond_signal(&batch->changed);
    pthread_mutex_unlock(&batch->lock);
}

bool transfer_defer(const struct transfer *transfer)
{
    struct job *job = transfer->job;
    job->deferred = !job->batch->second_pass;
    return job->deferred;
}

enum relocation_result transfer_relocate(struct transfer *transfer, struct relocation *relocation, struct error *err)
{
    struct held *held = relocation->held;
    const struct relocation_state *state = &relocation->state;
    if (transfer_prefers_live(transfer, held->instance)) {
        relocation->state.method = METHOD_LIVE_OR_COLD;
    }
    const enum relocation_result result = relocation_run(relocation, err);
    if (result == RELOCATION_MOVED) {
        held_explain_live(transfer, held, state);
    } else if (result == RELOCATION_FAILED && state->failed != RELOCATION_START) {
        outcomes_explain(&transfer->outcomes, held->instance,
                         state->failed == RELOCATION_CHOOSE
                             ? err->text
                             : arena_printf(&held->arena, "the move failed: %s", err->text));
    }
    return result;
}

/* ---- on the operation's worker ---- */

static void collect_job(struct job *job)
{
    const struct outcomes *outcomes = &job->transfer.outcomes;
    if (outcomes->count > 0) {
        job->outcome = (Outcome *)codec_copy(&outcomes->items[0]->base, job->batch->transfer->outcomes.arena);
        job->batch->proven |= job->outcome->was_running;
    }
    job->batch->transfer->postponed |= job->transfer.postponed;
    op_branch_destroy(job->branch);
    job->batch->running--;
}

/* Waits until no job is deciding, and at most `limit` are running. */
static void await_jobs(struct batch *batch, size_t limit)
{
    pthread_mutex_lock(&batch->lock);
    for (;;) {
        bool deciding = false;
        for (size_t i = 0; i < batch->count; i++) {
            struct job *job = &batch->jobs[i];
            deciding = deciding || job->state == JOB_DECIDING;
            if (job->state == JOB_ENDED) { /* its thread no longer needs the lock */
                job->state = JOB_IDLE;
                collect_job(job);
            }
        }
        if (!deciding && batch->running <= limit) {
            break;
        }
        pthread_cond_wait(&batch->changed, &batch->lock);
    }
    pthread_mutex_unlock(&batch->lock);
}

static int start_job(struct job *job, struct error *err)
{
    struct batch *batch = job->batch;
    job->transfer = *batch->transfer;
    job->transfer.job = job;
    job->transfer.index = job->slot->index;
    job->ready_ms = INT64_MAX; /* only later jobs read it, and they have not begun */
    job->deferred = false;
    job->state = JOB_DECIDING;
    if (op_branch_start(batch->transfer->op, run_job, job, &job->branch, err) != STATUS_OK) {
        job->state = JOB_IDLE;
        return (int)err->code;
    }
    batch->running++;
    return STATUS_OK;
}

/* A host that has just booted, perhaps with a new kernel, may be unable to start instances. Only one finds that out. */
static size_t parallelism_of(const struct batch *batch)
{
    const int64_t configured = config_int("cluster.evacuation_parallelism");
    const bool on_trial = batch->transfer->cause == TRANSFER_AFTER_SHUTDOWN && !batch->proven;
    return configured > 1 && !on_trial ? (size_t)configured : 1;
}

static void run_pass(struct batch *batch)
{
    for (size_t i = 0; i < batch->count; i++) {
        struct error err = ERROR_INIT;
        if (batch->second_pass && !batch->jobs[i].deferred) {
            continue;
        }
        await_jobs(batch, parallelism_of(batch) - 1);
        if (check_batch(batch, &err) != STATUS_OK || start_job(&batch->jobs[i], &err) != STATUS_OK) {
            note_failure(batch, &err);
            break;
        }
    }
    await_jobs(batch, 0);
}

static void merge_outcome(struct outcomes *outcomes, const struct job *job)
{
    const Outcome *outcome = job->outcome;
    const struct instance instance = {.project = outcome->project, .name = outcome->name, .member_name = outcome->from};
    Outcome *entry = outcomes_entry(outcomes, &instance);
    entry->was_running |= outcome->was_running;
    entry->why = job->transfer.outcomes.explained ? outcome->why : entry->why;
    entry->live |= outcome->live;
}

int transfer_each(struct transfer *transfer, const int64_t *instances, size_t count, transfer_step *step,
                  struct error *err)
{
    struct batch batch = {.transfer = transfer,
                          .step = step,
                          .jobs = arena_alloc(transfer->outcomes.arena, (count + 1) * sizeof(struct job)),
                          .count = count,
                          .lock = PTHREAD_MUTEX_INITIALIZER,
                          .changed = PTHREAD_COND_INITIALIZER,
                          .failure = ERROR_INIT};
    struct start_slot *order = NULL;
    if (start_order_load(instances, count, transfer->outcomes.arena, &order, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        batch.jobs[i] = (struct job){.batch = &batch, .slot = &order[i]};
    }
    op_tell(transfer->op); /* the events so far precede those of the steps */
    run_pass(&batch);
    batch.second_pass = true;
    run_pass(&batch);
    for (size_t i = 0; i < count; i++) {
        if (batch.jobs[i].outcome != NULL) {
            merge_outcome(&transfer->outcomes, &batch.jobs[i]);
        }
    }
    if (batch.failure.code != STATUS_OK) {
        *err = batch.failure;
    }
    return (int)batch.failure.code;
}
