/* See parallel.h. */
#include "parallel.h"

#include "machines.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/operations/branch.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/job_interrupts.h"
#include "server/services/instances/relocation/stop_order.h"
#include "start_order.h"
#include "unattended.h"

#include <pthread.h>

enum {
    START_ORDER_POLL_MS = 50,
    BUSY_POLL_MS = 100,
    /* Most jobs are over at once, and should not change the order. A batch waits so long for all of them together. */
    PATIENCE_MS = 2000,
    SKIP_AFTER_MS = 3000, /* see BUSY_SKIP */
    ASIDE_MAX = 256,      /* steps that wait aside, each with a thread */
    /* Running instances that have not started at their destination, without a successful start there in between. So
     * many point to a fault of the destination, which would take the remaining ones down too. */
    FAILED_STARTS_MAX = 3,
};

struct batch {
    struct transfer *transfer;
    transfer_step *step;
    struct step_run *runs;
    size_t count;
    int64_t patience_ms;  /* what is left of it; the operation's worker owns these two */
    bool proven;          /* a step for a running instance has succeeded */
    pthread_mutex_t lock; /* protects the rest, and the runs' fields from `state` to `is_abandoned` */
    pthread_cond_t changed;
    bool second_pass, ends_early; /* the pass changes only while no step has a place */
    size_t places;                /* steps that may work at a time */
    size_t blocked;               /* working steps that count for no place; see note_blocked() */
    size_t done, failed_starts;
    struct error failure;
};

enum run_state {
    RUN_PENDING,  /* it has no thread yet, or no thread again */
    RUN_DECIDING, /* this state and the next two take a place, and the first two hold up the next step */
    RUN_BUSY,     /* it waits for its instance */
    RUN_WORKING,
    RUN_ASIDE, /* it still waits for its instance, and has lost its place */
    RUN_ENDED, /* its thread has yet to be collected */
    RUN_DONE,
    RUN_STATES,
};

struct step_run {
    struct batch *batch;
    const struct start_slot *slot;
    enum run_state state;
    int64_t ready_ms; /* when the instances that wait for this one may start; INT64_MAX until that is known */
    int64_t busy_ms;  /* since when it has been waiting for its instance */
    enum busy_action action;
    bool is_late;      /* it has been aside, so no other instance waits for its start */
    bool is_blocked;   /* it counts in `blocked` */
    bool is_abandoned; /* the worker has cancelled its wait */
    bool repeats;      /* its instance became free while it had no place */
    struct op_branch *branch;
    struct transfer transfer; /* its outcomes live in the branch's arena */
    bool deferred, failed, start_failed;
    bool failure_explained; /* in its outcome */
    Outcome *outcome;       /* a copy in the operation's arena, or NULL */
};

/* ---- on the threads of the steps ---- */

/* A failure after which the operation runs again has precedence, because only that run settles what is unknown.
 * Under the lock. */
static void note_failure(struct batch *batch, const struct error *failure)
{
    if (batch->failure.code == STATUS_OK ||
        (relocation_resumes_after(failure) && !relocation_resumes_after(&batch->failure))) {
        batch->failure = *failure;
    }
}

/* Fails if the batch must stop no further instance. Under the lock. */
static int check_batch(struct batch *batch, struct error *err)
{
    const struct transfer *transfer = batch->transfer;
    const bool failed = batch->failure.code != STATUS_OK, resumes = relocation_resumes_after(&batch->failure);
    const bool spreads = batch->failed_starts >= FAILED_STARTS_MAX;
    if (!transfer->undoes && op_check_cancelled(transfer->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (resumes || (failed && !transfer->persists && (spreads || !attach_member_ready(transfer->member)))) {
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
    struct batch *batch = run_of(held)->batch;
    pthread_mutex_lock(&batch->lock);
    const int status = check_batch(batch, err);
    pthread_mutex_unlock(&batch->lock);
    return status;
}

static void publish_progress(const struct held *held, const char *verb, const char *where)
{
    struct step_run *run = run_of(held);
    struct batch *batch = run->batch;
    pthread_mutex_lock(&batch->lock);
    const size_t done = batch->done;
    pthread_mutex_unlock(&batch->lock);
    op_set_metadata(held->op, run->transfer.progress != NULL ? run->transfer.progress : "evacuation_progress",
                    json_sprintf("%s \"%s\" in project \"%s\"%s (%zu of %zu done)", verb, held->instance->name,
                                 held->instance->project, where, done, batch->count));
}

static void show_progress(struct held *held, const char *verb, const char *preposition, const char *place)
{
    struct step_run *run = run_of(held);
    struct batch *batch = run->batch;
    publish_progress(held, verb, place != NULL ? arena_printf(&held->arena, " %s \"%s\"", preposition, place) : "");
    pthread_mutex_lock(&batch->lock);
    run->state = RUN_WORKING;
    pthread_cond_signal(&batch->changed);
    pthread_mutex_unlock(&batch->lock);
}

/* A hanging restart of a related instance must not hold up unrelated ones. The step needs no place to go on, because
 * later steps may be waiting for its start. */
static void note_blocked(struct held *held, bool is_blocked)
{
    struct step_run *run = run_of(held);
    struct batch *batch = run->batch;
    pthread_mutex_lock(&batch->lock);
    batch->blocked -= run->is_blocked;
    run->is_blocked = is_blocked && batch->blocked < ASIDE_MAX;
    batch->blocked += run->is_blocked;
    pthread_cond_signal(&batch->changed);
    pthread_mutex_unlock(&batch->lock);
}

/* A late step may be ahead of a deferred one in the stop order, and must then not wait for it in the start order. */
static bool has_start_turn(const struct step_run *run)
{
    if (run->is_late && run->batch->second_pass) {
        return true;
    }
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
    pthread_mutex_lock(&batch->lock);
    note_failure(batch, why);
    pthread_mutex_unlock(&batch->lock);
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

static void count_runs(const struct batch *batch, size_t counts[RUN_STATES])
{
    for (enum run_state state = 0; state < RUN_STATES; state++) {
        counts[state] = 0;
    }
    for (size_t i = 0; i < batch->count; i++) {
        counts[batch->runs[i].state]++;
    }
}

static bool has_free_place(const struct batch *batch, const size_t counts[RUN_STATES])
{
    return counts[RUN_DECIDING] + counts[RUN_BUSY] == 0 && counts[RUN_WORKING] < batch->places + batch->blocked &&
           !batch->ends_early;
}

static void begin_wait(struct step_run *run, const struct held *held)
{
    const struct transfer *transfer = &run->transfer;
    const enum busy_action action = transfer->if_busy != NULL ? transfer->if_busy(transfer, held->instance) : BUSY_WAIT;
    pthread_mutex_lock(&run->batch->lock);
    run->action = action;
    run->busy_ms = time_mono_ms();
    run->state = RUN_BUSY;
    pthread_cond_signal(&run->batch->changed);
    pthread_mutex_unlock(&run->batch->lock);
}

/* Returns whether the step goes on now. An instance must not stay claimed while its step waits for a place. */
static bool end_wait(struct step_run *run, bool has_instance)
{
    struct batch *batch = run->batch;
    size_t counts[RUN_STATES];
    pthread_mutex_lock(&batch->lock);
    count_runs(batch, counts);
    const bool is_abandoned = run->is_abandoned;
    run->repeats = has_instance && (is_abandoned || (run->state == RUN_ASIDE && !has_free_place(batch, counts)));
    const bool goes_on = !run->repeats && !is_abandoned;
    if (goes_on && has_instance) {
        run->state = RUN_DECIDING;
    }
    pthread_mutex_unlock(&batch->lock);
    return goes_on;
}

/* Succeeds without a job if the step has nothing to do for now. */
static int claim_instance(struct step_run *run, struct held *held, struct error *err)
{
    struct job_claim claim = {.kind = JOB_MIGRATE, .id = held->id};
    struct job_request request = {.claims = &claim, .count = 1, .wait = JOB_WAIT_AUTOMATIC};
    struct error why = ERROR_INIT;
    held->job = job_try(claim.kind, claim.id);
    if (held->job != NULL) {
        crash_point("job:instance:migrate"); /* as job_begin() does for a request that may wait */
        return STATUS_OK;
    }
    if (held_load(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (held->instance == NULL) {
        return STATUS_OK;
    }
    publish_progress(held, "Waiting for another operation on", "");
    begin_wait(run, held);
    const int status = run->action == BUSY_INTERRUPT ? job_begin_interrupting(&request, "a failover", &held->job, &why)
                                                     : job_begin(&request, &held->job, &why);
    const bool is_optional = run->action == BUSY_SKIP || run->action == BUSY_POSTPONE;
    if (!end_wait(run, status == STATUS_OK) || (why.cause == CAUSE_BUSY && is_optional)) {
        run->transfer.postponed |= run->action == BUSY_POSTPONE && !run->repeats;
        job_end(&held->job);
        return STATUS_OK;
    }
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    *err = why;
    return error_prefix(err, "Instance \"%s\" in project \"%s\"", held->instance->name, held->instance->project);
}

/* A forced stop or restart that has interrupted the step is no failure of the batch. The step is repeated after it. */
static bool yields_to_emergency(struct step_run *run, const struct held *held, const struct error *why)
{
    if (why->code != STATUS_CANCELLED || !op_cancelled(held->op) || op_cancelled(run->batch->transfer->op)) {
        return false;
    }
    run->transfer.outcomes.count = 0;
    pthread_mutex_lock(&run->batch->lock);
    run->repeats = true;
    pthread_mutex_unlock(&run->batch->lock);
    return true;
}

static void run_step(struct op *branch, void *ud)
{
    static const struct held_owner owner = {show_progress, may_stop, note_blocked, await_start_order, note_start};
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
    int status = claim_instance(run, &held, &err);
    if (held.job != NULL && run->transfer.undoes) {
        op_ignore_cancellation(branch);
    }
    if (held.job != NULL) {
        status = held_open(&held, &err);
    }
    const bool has_instance = status == STATUS_OK && held.job != NULL && !held.gone;
    const bool was_running = has_instance && is_known_to_run(&held);
    if (has_instance) {
        status = held_forgive_deletion(&held, batch->step(&run->transfer, &held, &err), &err);
    }
    if (status != STATUS_OK && !(has_instance && yields_to_emergency(run, &held, &err))) {
        note_step_failure(run, &held, was_running, &err);
    }
    held_release(&held);
    pthread_mutex_lock(&batch->lock);
    batch->done += !run->deferred && !run->repeats;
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
    if (held_must_move_live(transfer, held)) {
        relocation->state.method = METHOD_LIVE;
    } else if (transfer_prefers_live(transfer, held->instance)) {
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
    run->state = run->repeats ? RUN_PENDING : RUN_DONE;
}

/* A host that has just booted, perhaps with a new kernel, may be unable to start instances. Only one finds that out. */
static size_t parallelism_of(const struct batch *batch)
{
    const int64_t configured = config_int("cluster.evacuation_parallelism");
    const bool on_trial = batch->transfer->cause == TRANSFER_AFTER_SHUTDOWN && !batch->proven;
    return configured > 1 && !on_trial ? (size_t)configured : 1;
}

/* The caller holds the lock, as for the other functions down to advance(). */
static void end_early(struct batch *batch, const struct error *why)
{
    note_failure(batch, why);
    batch->ends_early = true;
}

static void start_run(struct step_run *run)
{
    struct batch *batch = run->batch;
    struct error err = ERROR_INIT;
    run->transfer = *batch->transfer;
    run->transfer.run = run;
    run->transfer.index = run->slot->index;
    run->ready_ms = run->is_late ? 0 : INT64_MAX;
    run->deferred = run->failure_explained = run->repeats = run->is_abandoned = false;
    run->state = RUN_DECIDING;
    if (op_branch_start(batch->transfer->op, run_step, run, &run->branch, &err) != STATUS_OK) {
        run->state = RUN_DONE;
        end_early(batch, &err);
    }
}

static struct step_run *find_run(const struct batch *batch, enum run_state state)
{
    for (size_t i = 0; i < batch->count; i++) {
        if (batch->runs[i].state == state) {
            return &batch->runs[i];
        }
    }
    return NULL;
}

/* A later instance may be ahead in the stop order by the time this one is free, so it must never wait for its start. */
static void put_aside(struct step_run *run)
{
    run->state = RUN_ASIDE;
    run->is_late = true;
    run->ready_ms = 0;
}

/* The cancellation is repeated, because the wait may not have begun yet. */
static void abandon_waits(struct batch *batch, bool is_idle)
{
    const int64_t now_ms = time_mono_ms();
    for (struct step_run *run = batch->runs; run < batch->runs + batch->count; run++) {
        if (run->state != RUN_BUSY && run->state != RUN_ASIDE) {
            continue;
        }
        const bool is_optional = run->action == BUSY_SKIP || run->action == BUSY_POSTPONE;
        if (batch->ends_early || (is_idle && is_optional && now_ms - run->busy_ms >= SKIP_AFTER_MS)) {
            run->is_abandoned = true;
            op_branch_cancel(run->branch);
        }
    }
}

static void begin_second_pass(struct batch *batch)
{
    batch->second_pass = true;
    for (struct step_run *run = batch->runs; run < batch->runs + batch->count; run++) {
        if (run->state == RUN_DONE && run->deferred) {
            run->state = RUN_PENDING;
        }
    }
}

static void await_change(struct batch *batch, const size_t counts[RUN_STATES])
{
    if (counts[RUN_BUSY] + counts[RUN_ASIDE] == 0) {
        pthread_cond_wait(&batch->changed, &batch->lock);
        return;
    }
    const int64_t began_ms = time_mono_ms();
    struct timespec deadline;
    time_deadline(&deadline, BUSY_POLL_MS);
    pthread_cond_clockwait(&batch->changed, &batch->lock, CLOCK_MONOTONIC, &deadline);
    if (counts[RUN_BUSY] > 0) {
        batch->patience_ms -= time_mono_ms() - began_ms;
    }
}

/* Does the next thing that is due, or waits for a change. Returns false when the batch has ended. */
static bool advance(struct batch *batch)
{
    size_t counts[RUN_STATES];
    struct error err = ERROR_INIT;
    for (struct step_run *run = NULL; (run = find_run(batch, RUN_ENDED)) != NULL;) {
        collect_run(run); /* its thread no longer needs the lock */
    }
    batch->places = parallelism_of(batch);
    count_runs(batch, counts);
    const bool starts = counts[RUN_PENDING] > 0 && has_free_place(batch, counts);
    if (!batch->ends_early && (starts || counts[RUN_BUSY] + counts[RUN_ASIDE] > 0) &&
        check_batch(batch, &err) != STATUS_OK) {
        end_early(batch, &err);
        return true;
    }
    if (starts) {
        start_run(find_run(batch, RUN_PENDING));
        return true;
    }
    if (counts[RUN_BUSY] > 0 && batch->patience_ms <= 0 && counts[RUN_ASIDE] < ASIDE_MAX) {
        put_aside(find_run(batch, RUN_BUSY));
        return true;
    }
    const bool is_idle = counts[RUN_DECIDING] + counts[RUN_BUSY] + counts[RUN_WORKING] == 0;
    /* An evacuation defers the stops of instances that should serve until all others have moved. */
    if (is_idle && !batch->second_pass && (counts[RUN_ASIDE] == 0 || batch->transfer->persists)) {
        begin_second_pass(batch);
        return true;
    }
    if (is_idle && counts[RUN_ASIDE] == 0) {
        return false;
    }
    abandon_waits(batch, is_idle);
    await_change(batch, counts);
    return true;
}

static void run_batch(struct batch *batch)
{
    pthread_mutex_lock(&batch->lock);
    while (advance(batch)) {
    }
    pthread_mutex_unlock(&batch->lock);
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
                          .patience_ms = PATIENCE_MS,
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
    run_batch(&batch);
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
