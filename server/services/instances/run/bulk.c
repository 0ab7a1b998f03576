/* See bulk.h. */
#include "bulk.h"

#include "server/core/operations/branch.h"
#include "server/core/operations/interrupt.h"
#include <pthread.h>

enum {
    WAIT_COUNTS_MS = 2000, /* most guests shut down by then, and that is work for their host */
    STEPS_MAX = 128,       /* threads, with those that only wait */
    POLL_MS = 200,
};

struct bulk_turn {
    struct bulk *bulk;
    const struct instance *instance;
    struct op_branch *branch; /* NULL: this turn is free */
    struct error result;
    int64_t waits_since_ms; /* INT64_MAX while it works */
    bool has_ended;
};

struct bulk {
    bulk_step *step;
    const void *ud;
    size_t failed; /* the operation's worker owns these two */
    struct error first;
    pthread_mutex_t lock; /* protects the turns' `waits_since_ms` and `has_ended` */
    pthread_cond_t ended;
    struct bulk_turn turns[STEPS_MAX];
};

static void set_wait(struct bulk_turn *turn, int64_t since_ms)
{
    if (turn != NULL) {
        pthread_mutex_lock(&turn->bulk->lock);
        turn->waits_since_ms = since_ms;
        pthread_mutex_unlock(&turn->bulk->lock);
    }
}

void bulk_begin_wait(struct bulk_turn *turn)
{
    set_wait(turn, time_mono_ms());
}

void bulk_end_wait(struct bulk_turn *turn)
{
    set_wait(turn, INT64_MAX);
}

static void run_step(struct op *branch, void *ud)
{
    struct bulk_turn *turn = ud;
    struct bulk *bulk = turn->bulk;
    if (bulk->step(branch, turn, turn->instance, bulk->ud, &turn->result) == STATUS_OK) {
        turn->result = (struct error)ERROR_INIT;
    }
    pthread_mutex_lock(&bulk->lock);
    turn->has_ended = true;
    pthread_cond_signal(&bulk->ended);
    pthread_mutex_unlock(&bulk->lock);
}

static void note_result(struct bulk *bulk, const struct bulk_turn *turn)
{
    if (turn->result.code != STATUS_OK && bulk->failed++ == 0) {
        bulk->first = turn->result;
        error_prefix(&bulk->first, "Instance \"%s\"", turn->instance->name);
    }
}

/* Collects the steps that have ended. Returns how many are left, and counts those that hold a place. Under the lock. */
static size_t collect_steps(struct bulk *bulk, size_t *working)
{
    const int64_t now_ms = time_mono_ms();
    size_t left = 0;
    *working = 0;
    for (struct bulk_turn *turn = bulk->turns; turn < bulk->turns + STEPS_MAX; turn++) {
        if (turn->branch != NULL && turn->has_ended) {
            op_branch_destroy(turn->branch);
            turn->branch = NULL;
            note_result(bulk, turn);
        } else if (turn->branch != NULL) {
            left++;
            *working += turn->waits_since_ms > now_ms - WAIT_COUNTS_MS;
        }
    }
    return left;
}

static void start_step(struct bulk *bulk, struct op *op, const struct instance *instance)
{
    struct bulk_turn *turn = bulk->turns;
    while (turn->branch != NULL) {
        turn++;
    }
    *turn = (struct bulk_turn){.bulk = bulk, .instance = instance, .result = ERROR_INIT, .waits_since_ms = INT64_MAX};
    if (op_branch_start(op, run_step, turn, &turn->branch, &turn->result) != STATUS_OK) {
        note_result(bulk, turn);
    }
}

static void await_change(struct bulk *bulk)
{
    struct timespec deadline;
    time_deadline(&deadline, POLL_MS);
    pthread_cond_clockwait(&bulk->ended, &bulk->lock, CLOCK_MONOTONIC, &deadline);
}

int bulk_run(struct op *op, const struct instance *instances, size_t count, bulk_step *step, const void *ud,
             struct error *err)
{
    struct bulk *bulk = arena_alloc(op_arena(op), sizeof *bulk);
    size_t next = 0;
    bulk->step = step;
    bulk->ud = ud;
    pthread_mutex_init(&bulk->lock, NULL);
    pthread_cond_init(&bulk->ended, NULL);
    for (int64_t tell_ms = time_mono_ms() + POLL_MS;;) {
        const bool has_next = next < count && !op_cancelled(op);
        size_t working = 0;
        pthread_mutex_lock(&bulk->lock);
        const size_t left = collect_steps(bulk, &working);
        const bool starts = has_next && working < INSTANCE_BULK_PARALLEL && left < STEPS_MAX;
        if (!starts && left > 0) {
            await_change(bulk);
        }
        pthread_mutex_unlock(&bulk->lock);
        if (starts) {
            start_step(bulk, op, &instances[next++]);
        } else if (left == 0) {
            break;
        } else if (time_mono_ms() >= tell_ms) { /* the events of the steps that have ended */
            op_tell(op);
            tell_ms = time_mono_ms() + POLL_MS;
        }
    }
    pthread_cond_destroy(&bulk->ended);
    pthread_mutex_destroy(&bulk->lock);
    if (bulk->failed == 0) {
        return next < count ? op_check_cancelled(op, err) : STATUS_OK;
    }
    *err = bulk->first;
    return bulk->failed > 1 ? error_prefix(err, "%zu instances failed, the first", bulk->failed) : (int)err->code;
}
