/* See parallel.h. */
#include "parallel.h"

#include "machines.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/operations/branch.h"
#include "server/services/instances/relocation/stop_order.h"
#include "start_order.h"
#include "unattended.h"

#include <pthread.h>

enum {
    START_ORDER_POLL_MS = 50,
    /* Running instances that have not started at their destination, without a successful start there in between. So
     * many point to a fault of the destination, which would take the remaining ones down too. */
    FAILED_STARTS_MAX = 3,
};

struct batch {
    struct transfer *transfer;
    transfer_step *step;
    struct step_run *runs;
    size_t count;
    size_t running; /* the operation's worker owns these four */
    bool proven;    /* a step for a running instance has succeeded */
    bool second_pass, ends_early;
    pthread_mutex_t lock; /* protects the rest, and the runs' `state` and `ready_ms` */
    pthread_cond_t changed;
    size_t done, failed_starts;
    struct error failure;
};

enum run_state { RUN_IDLE, RUN_DECIDING, RUN_WORKING, RUN_ENDED };

struct step_run {
    struct batch *batch;
    const struct start_slot *slot;
    int64_t ready_ms; /* when the instances that wait for this one may start; INT64_MAX until that is known */
    enum run_state state;
    struct op_branch *branch;
    struct transfer transfer; /* its outcomes live in the branch's arena */
    bool deferred, failed, start_failed;
    bool failure_explained; /* in its outcome */
    Outcome *outcome;       /* a copy in the operation's arena, or NULL */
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

/* Fails if the batch must stop no further instance. */
static int check_batch(struct batch *batch, struct error *err)
{
    const struct transfer *transfer = batch->transfer;
    pthread_mutex_lock(&batch->lock);
    const bool failed = batch->failure.code != STATUS_OK, resumes = relocation_resumes_after(&batch->failure);
    const bool spreads = batch->failed_starts >= FAILED_STARTS_MAX;
    pthread_mutex_unlock(&batch->lock);
    if (resumes || (failed && !transfer->persists &&
                    (spreads || op_cancelled(transfer->op) || !attach_member_ready(transfer->member)))) {
        return error_set(err, STATUS_ABORTED, "Cancelled after the failure of another instance");
    }
    return transfer->cause == TRANSFER_BEFORE_SHUTDOWN ? unattended_check_time(transfer, err) : STATUS_OK;
}

static struct step_run *run_of(const struct held *held)
{
    return ((const struct transfer *)held->ud)->run;
}

static int may_stop(struct held *held, struct error *err)
{
    return check_batch(run_of(held)->batch, err);
}

static void show_progress(struct held *held, const char *verb, const char *preposition, const char *place)
{
    struct step_run *run = run_of(held);
    struct batch *batch = run->batch;
    const char *where = place != NULL ? arena_printf(&held->arena, " %s \"%s\"", preposition, place) : "";
    pthread_mutex_lock(&batch->lock);
    const size_t done = batch->done;
    pthread_mutex_unlock(&batch->lock);
    op_set_metadata(held->op, run->transfer.progress != NULL ? run->transfer.progress : "evacuation_progress",
                    json_sprintf("%s \"%s\" in project \"%s\"%s (%zu of %zu done)", verb, held->instance->name,
                                 held->instance->project, where, done, batch->count));
    pthread_mutex_lock(&batch->lock);
    run->state = RUN_WORKING;
    pthread_cond_signal(&batch->changed);
    pthread_mutex_unlock(&batch->lock);
}

static bool has_start_turn(const struct step_run *run)
{
    const int64_t now_ms = time_mono_ms();
    const struct step_run *earlier = run->batch->runs;
    pthread_mutex_lock(&run->batch->lock);
    while (earlier < run && (earlier->ready_ms <= now_ms || !start_order_waits(earlier->slot, run->slot))) {
        earlier++;
    }
    pthread_mutex_unlock(&run->batch->lock);
    return earlier == run;
}

/* When the operation is about to end, the order no longer keeps an instance waiting. */
static int await_start_order(struct held *held, struct error *err)
{
    struct step_run *run = run_of(held);
    outcomes_entry(&run->transfer.outcomes, held->instance)->was_running |=
        power_should_run(held->instance->power.state);
    if (has_start_turn(run)) {
        return STATUS_OK;
    }
    show_progress(held, "Waiting for the turn of", NULL, NULL);
    while (!has_start_turn(run) && !op_cancelled(held->op) && may_stop(held, ERROR_IGNORED) == STATUS_OK) {
        if (!daemon_leads(the_daemon) || !background_pause(START_ORDER_POLL_MS)) {
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
    }
    return STATUS_OK;
}

static void note_start(struct held *held, const struct error *result)
{
    struct step_run *run = run_of(held);
    if (result->code == STATUS_OK) {
        pthread_mutex_lock(&run->batch->lock);
        run->ready_ms = time_mono_ms() + run->slot->delay_ms;
        if (!run->start_failed) { /* a start on the way back says nothing about the destination */
            run->batch->failed_starts = 0;
        }
        pthread_mutex_unlock(&run->batch->lock);
    } else if (instance_stays_stopped(held->instance)) { /* a user has stopped it meanwhile */
        outcomes_entry(&run->transfer.outcomes, held->instance)->was_running = false;
    } else {
        run->start_failed = true;
        transfer_explain_failure(&run->transfer, held,
                                 arena_printf(&held->arena, "the start failed: %s", result->text));
    }
}

static bool is_known_to_run(const struct held *held)
{
    const struct instance *instance = held->instance;
    return code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL));
}

/* Before the instance is released, so that the next one of its groups already finds the outage. */
static void note_step_failure(struct step_run *run, struct held *held, bool was_running, const struct error *why)
{
    struct batch *batch = run->batch;
    run->failed = true;
    note_failure(batch, why);
    if (relocation_resumes_after(why) || (held->instance == NULL && held_load(held, ERROR_IGNORED) != STATUS_OK) ||
        held->gone) {
        return;
    }
    if (!run->failure_explained) {
        transfer_explain_failure(&run->transfer, held, why->text);
    }
    if (run->transfer.persists || held->job == NULL) {
        return;
    }
    const bool rests = held_rests(held);
    stop_order_keep_outage(held, rests);
    pthread_mutex_lock(&batch->lock);
    batch->failed_starts += was_running && (rests || run->start_failed);
    pthread_mutex_unlock(&batch->lock);
}

static void run_step(struct op *branch, void *ud)
{
    static const struct held_owner owner = {show_progress, may_stop, await_start_order, note_start};
    struct step_run *run = ud;
    struct batch *batch = run->batch;
    struct error err = ERROR_INIT;
    struct held held = {.op = branch,
                        .id = run->slot->instance,
                        .priority = run->transfer.cause == TRANSFER_BEFORE_SHUTDOWN ? STOP_SHUTDOWN : STOP_PLANNED,
                        .owner = &owner,
                        .ud = &run->transfer};
    arena_init(&held.arena);
    run->transfer.op = branch;
    run->transfer.outcomes = (struct outcomes){.arena = op_arena(branch)};
    int status = job_begin_one(JOB_MIGRATE, held.id, JOB_WAIT_AUTOMATIC, &held.job, &err);
    if (status == STATUS_OK) {
        status = held_open(&held, &err);
    }
    const bool was_running = status == STATUS_OK && !held.gone && is_known_to_run(&held);
    if (status == STATUS_OK && !held.gone) {
        status = held_forgive_deletion(&held, batch->step(&run->transfer, &held, &err), &err);
    }
    if (status != STATUS_OK) {
        note_step_failure(run, &held, was_running, &err);
    }
    held_release(&held);
    pthread_mutex_lock(&batch->lock);
    batch->done += !run->deferred;
    run->ready_ms = run->ready_ms == INT64_MAX ? 0 : run->ready_ms;
    run->state = RUN_ENDED;
    pthread_cond_signal(&batch->changed);
    pthread_mutex_unlock(&batch->lock);
}

bool transfer_defer(const struct transfer *transfer)
{
    struct step_run *run = transfer->run;
    run->deferred = !run->batch->second_pass;
    return run->deferred;
}

bool transfer_has_failed(const struct transfer *transfer)
{
    struct batch *batch = transfer->run->batch;
    pthread_mutex_lock(&batch->lock);
    const bool failed = batch->failure.code != STATUS_OK;
    pthread_mutex_unlock(&batch->lock);
    return failed || transfer->failures.count > 0;
}

void transfer_explain_failure(struct transfer *transfer, const struct held *held, const char *why)
{
    transfer->run->failure_explained = true;
    outcomes_explain(&transfer->outcomes, held->instance, why);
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
        transfer_explain_failure(transfer, held,
                                 state->failed == RELOCATION_CHOOSE
                                     ? err->text
                                     : arena_printf(&held->arena, "the move failed: %s", err->text));
    }
    return result;
}

/* ---- on the operation's worker ---- */

static void collect_run(struct step_run *run)
{
    const struct outcomes *outcomes = &run->transfer.outcomes;
    if (outcomes->count > 0) {
        run->outcome = (Outcome *)codec_copy(&outcomes->items[0]->base, run->batch->transfer->outcomes.arena);
        run->batch->proven |= run->outcome->was_running && !run->failed;
    }
    run->batch->transfer->postponed |= run->transfer.postponed;
    op_branch_destroy(run->branch);
    run->batch->running--;
}

/* Waits until no run is deciding, and at most `limit` are running. */
static void await_runs(struct batch *batch, size_t limit)
{
    pthread_mutex_lock(&batch->lock);
    for (;;) {
        bool deciding = false;
        for (size_t i = 0; i < batch->count; i++) {
            struct step_run *run = &batch->runs[i];
            deciding = deciding || run->state == RUN_DECIDING;
            if (run->state == RUN_ENDED) { /* its thread no longer needs the lock */
                run->state = RUN_IDLE;
                collect_run(run);
            }
        }
        if (!deciding && batch->running <= limit) {
            break;
        }
        pthread_cond_wait(&batch->changed, &batch->lock);
    }
    pthread_mutex_unlock(&batch->lock);
}

static int start_run(struct step_run *run, struct error *err)
{
    struct batch *batch = run->batch;
    run->transfer = *batch->transfer;
    run->transfer.run = run;
    run->transfer.index = run->slot->index;
    run->ready_ms = INT64_MAX; /* only later runs read it, and they have not begun */
    run->deferred = run->failure_explained = false;
    run->state = RUN_DECIDING;
    if (op_branch_start(batch->transfer->op, run_step, run, &run->branch, err) != STATUS_OK) {
        run->state = RUN_IDLE;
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
        if (batch->second_pass && !batch->runs[i].deferred) {
            continue;
        }
        await_runs(batch, parallelism_of(batch) - 1);
        if (check_batch(batch, &err) != STATUS_OK || start_run(&batch->runs[i], &err) != STATUS_OK) {
            note_failure(batch, &err);
            batch->ends_early = true;
            break;
        }
    }
    await_runs(batch, 0);
}

static void merge_outcome(struct outcomes *outcomes, const struct step_run *run)
{
    const Outcome *outcome = run->outcome;
    const struct instance instance = {.project = outcome->project, .name = outcome->name, .member_name = outcome->from};
    Outcome *entry = outcomes_entry(outcomes, &instance);
    entry->was_running |= outcome->was_running;
    entry->why = run->transfer.outcomes.explained ? outcome->why : entry->why;
    entry->live |= outcome->live;
}

static void add_failure(struct transfer *transfer, int64_t instance)
{
    struct transfer_failures *failures = &transfer->failures;
    for (size_t i = 0; i < failures->count; i++) {
        if (failures->instances[i] == instance) {
            return;
        }
    }
    failures->instances = arena_grow(transfer->outcomes.arena, failures->instances, failures->count, sizeof instance);
    failures->instances[failures->count++] = instance;
}

int transfer_each(struct transfer *transfer, const int64_t *instances, size_t count, transfer_step *step,
                  struct error *err)
{
    struct batch batch = {.transfer = transfer,
                          .step = step,
                          .runs = arena_alloc(transfer->outcomes.arena, (count + 1) * sizeof(struct step_run)),
                          .count = count,
                          .lock = PTHREAD_MUTEX_INITIALIZER,
                          .changed = PTHREAD_COND_INITIALIZER,
                          .failure = ERROR_INIT};
    struct start_slot *order = NULL;
    if (start_order_load(instances, count, transfer->outcomes.arena, &order, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        batch.runs[i] = (struct step_run){.batch = &batch, .slot = &order[i]};
    }
    op_tell(transfer->op); /* the events so far precede those of the steps */
    run_pass(&batch);
    batch.second_pass = true;
    run_pass(&batch);
    for (size_t i = 0; i < count; i++) {
        if (batch.runs[i].outcome != NULL) {
            merge_outcome(&transfer->outcomes, &batch.runs[i]);
        }
        if (batch.runs[i].failed) {
            add_failure(transfer, order[i].instance);
        }
    }
    if (transfer->failures.first.code == STATUS_OK) {
        transfer->failures.first = batch.failure;
    }
    if (!batch.ends_early && !relocation_resumes_after(&batch.failure)) {
        return STATUS_OK;
    }
    *err = batch.failure;
    if (batch.failed_starts >= FAILED_STARTS_MAX && !transfer->persists && !relocation_resumes_after(err)) {
        return error_prefix(err, "Ended early, because %zu instances in a row did not start again",
                            batch.failed_starts);
    }
    return (int)err->code;
}

int transfer_check_failures(const struct transfer *transfer, struct error *err)
{
    const struct transfer_failures *failures = &transfer->failures;
    if (failures->count == 0) {
        return STATUS_OK;
    }
    *err = failures->first;
    return failures->count > 1 ? error_prefix(err, "%zu instances failed, the first", failures->count) : (int)err->code;
}
