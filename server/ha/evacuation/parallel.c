/* See parallel.h. */
#include "parallel.h"

#include "server/core/base/keys.h"
#include "server/core/operations/branch.h"
#include "unattended.h"

#include <pthread.h>

struct batch {
    struct transfer *transfer;
    transfer_step *step;
    struct job *jobs;
    size_t count;
    size_t running; /* the operation's worker owns these two */
    bool proven;    /* a step for a running instance has ended */
    bool second_pass;
    pthread_mutex_t lock; /* protects the rest, and the jobs' `state` */
    pthread_cond_t changed;
    size_t done;
    struct error failure;
};

enum job_state { JOB_IDLE, JOB_DECIDING, JOB_WORKING, JOB_ENDED };

struct job {
    struct batch *batch;
    const struct instance_name *name;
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
    if (batch->failure.code == STATUS_OK || (transfer_continues(failure) && !transfer_continues(&batch->failure))) {
        batch->failure = *failure;
    }
    pthread_mutex_unlock(&batch->lock);
}

static void run_job(struct op *branch, void *ud)
{
    struct job *job = ud;
    struct batch *batch = job->batch;
    struct error err = ERROR_INIT;
    job->transfer.op = branch;
    job->transfer.outcomes = (struct outcomes){.arena = op_arena(branch)};
    const int status = batch->step(&job->transfer, job->name, &err);
    if (status != STATUS_OK) {
        note_failure(batch, &err);
    }
    pthread_mutex_lock(&batch->lock);
    batch->done += !job->deferred;
    job->state = JOB_ENDED;
    pthread_cond_signal(&batch->changed);
    pthread_mutex_unlock(&batch->lock);
}

void transfer_decided(const struct transfer *transfer)
{
    struct job *job = transfer->job;
    if (job != NULL) {
        pthread_mutex_lock(&job->batch->lock);
        job->state = JOB_WORKING;
        pthread_cond_signal(&job->batch->changed);
        pthread_mutex_unlock(&job->batch->lock);
    }
}

bool transfer_defer(const struct transfer *transfer)
{
    struct job *job = transfer->job;
    if (job == NULL || job->batch->second_pass) {
        return false;
    }
    job->deferred = true;
    return true;
}

/* A host that shuts down stops its instances anyway, so a failure is no reason to leave the others on it. */
static int check_batch(struct batch *batch, struct error *err)
{
    const bool persists = batch->transfer->cause == TRANSFER_BEFORE_SHUTDOWN;
    pthread_mutex_lock(&batch->lock);
    const bool ends = batch->failure.code != STATUS_OK && (!persists || transfer_continues(&batch->failure));
    pthread_mutex_unlock(&batch->lock);
    if (ends) {
        return error_set(err, STATUS_ABORTED, "Cancelled after the failure of another instance");
    }
    return persists ? unattended_check_time(batch->transfer, err) : STATUS_OK;
}

int transfer_may_proceed(const struct transfer *transfer, struct error *err)
{
    return transfer->job != NULL ? check_batch(transfer->job->batch, err) : STATUS_OK;
}

void transfer_put_count(const struct transfer *transfer, struct buf *text)
{
    if (transfer->job != NULL) {
        struct batch *batch = transfer->job->batch;
        pthread_mutex_lock(&batch->lock);
        buf_printf(text, " (%zu of %zu done)", batch->done, batch->count);
        pthread_mutex_unlock(&batch->lock);
    }
}

/* ---- on the operation's worker ---- */

static void collect_job(struct job *job)
{
    const struct outcomes *outcomes = &job->transfer.outcomes;
    if (outcomes->count > 0) {
        job->outcome = (Outcome *)codec_copy(&outcomes->items[0]->base, job->batch->transfer->outcomes.arena);
        job->batch->proven |= job->outcome->was_running;
    }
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

static void merge_outcome(struct outcomes *outcomes, const Outcome *outcome)
{
    const struct instance instance = {.project = outcome->project, .name = outcome->name, .member_name = outcome->from};
    Outcome *entry = outcomes_entry(outcomes, &instance);
    entry->was_running |= outcome->was_running;
    entry->why = outcome->why;
    entry->live = outcome->live;
}

int transfer_each(struct transfer *transfer, const struct instance_name *list, size_t count, transfer_step *step,
                  struct error *err)
{
    struct batch batch = {.transfer = transfer,
                          .step = step,
                          .jobs = arena_alloc(transfer->outcomes.arena, (count + 1) * sizeof(struct job)),
                          .count = count,
                          .lock = PTHREAD_MUTEX_INITIALIZER,
                          .changed = PTHREAD_COND_INITIALIZER,
                          .failure = ERROR_INIT};
    for (size_t i = 0; i < count; i++) {
        batch.jobs[i] = (struct job){.batch = &batch, .name = &list[i]};
    }
    op_tell(transfer->op); /* the events so far precede those of the steps */
    run_pass(&batch);
    batch.second_pass = true;
    run_pass(&batch);
    for (size_t i = 0; i < count; i++) {
        if (batch.jobs[i].outcome != NULL) {
            merge_outcome(&transfer->outcomes, batch.jobs[i].outcome);
        }
    }
    if (batch.failure.code != STATUS_OK) {
        *err = batch.failure;
    }
    return (int)batch.failure.code;
}
