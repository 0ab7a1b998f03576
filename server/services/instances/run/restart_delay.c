/* See restart_delay.h. */
#include "restart_delay.h"

#include "proto/core/core.h"

#include <pthread.h>
#include <stdlib.h>
#include <uthash.h>

struct delay {
    int64_t instance, run;
    int64_t pause_ms, due_ms;
    int64_t restarted_ms; /* 0 while it waits */
    UT_hash_handle hh;
};

struct restarts {
    int64_t instance;
    int64_t times_ms[RESTARTS_MAX]; /* a ring */
    size_t count;
    UT_hash_handle hh;
};

static struct delay *delays;
static struct restarts *restarts;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

int64_t restart_delay_left_ms(int64_t instance, int64_t run, int64_t now_ms)
{
    struct delay *delay = NULL;
    pthread_mutex_lock(&lock);
    HASH_FIND(hh, delays, &instance, sizeof instance, delay);
    if (delay == NULL) {
        delay = xcalloc(1, sizeof *delay);
        *delay = (struct delay){.instance = instance, .run = ~run};
        HASH_ADD(hh, delays, instance, sizeof delay->instance, delay);
    }
    if (delay->run != run) { /* another exit; if this table has not restarted it, a user has */
        const bool repeats = delay->restarted_ms != 0 && now_ms - delay->restarted_ms < RESTART_STABLE_MS;
        const int64_t pause_ms = repeats ? 2 * delay->pause_ms : RESTART_DELAY_MS_MIN;
        delay->run = run;
        delay->pause_ms = pause_ms < RESTART_DELAY_MS_MAX ? pause_ms : RESTART_DELAY_MS_MAX;
        delay->due_ms = now_ms + delay->pause_ms;
        delay->restarted_ms = 0;
    }
    const int64_t left_ms = now_ms < delay->due_ms ? delay->due_ms - now_ms : 0;
    if (left_ms == 0) {
        delay->restarted_ms = now_ms;
    }
    pthread_mutex_unlock(&lock);
    return left_ms;
}

bool restart_delay_loops(int64_t instance, const int64_t *run, int64_t now_ms)
{
    struct delay *delay = NULL;
    pthread_mutex_lock(&lock);
    HASH_FIND(hh, delays, &instance, sizeof instance, delay);
    const bool loops = delay != NULL && delay->pause_ms >= RESTART_LOOP_MS &&
                       (delay->restarted_ms == 0 ? run == NULL || *run == delay->run
                                                 : now_ms - delay->restarted_ms < RESTART_STABLE_MS);
    pthread_mutex_unlock(&lock);
    return loops;
}

bool restart_delay_count(int64_t instance, int64_t now_ms)
{
    struct restarts *one = NULL;
    pthread_mutex_lock(&lock);
    HASH_FIND(hh, restarts, &instance, sizeof instance, one);
    if (one == NULL) {
        one = xcalloc(1, sizeof *one);
        one->instance = instance;
        HASH_ADD(hh, restarts, instance, sizeof one->instance, one);
    }
    int64_t *oldest_ms = &one->times_ms[one->count % RESTARTS_MAX];
    const bool is_allowed = one->count < RESTARTS_MAX || now_ms - *oldest_ms >= RESTART_WINDOW_MS;
    if (is_allowed) {
        *oldest_ms = now_ms;
        one->count++;
    }
    pthread_mutex_unlock(&lock);
    return is_allowed;
}

/* The caller holds the lock. */
static void prune_restarts(int64_t now_ms)
{
    struct restarts *one = NULL, *next = NULL;
    HASH_ITER(hh, restarts, one, next)
    {
        if (now_ms - one->times_ms[(one->count - 1) % RESTARTS_MAX] >= RESTART_WINDOW_MS) {
            HASH_DEL(restarts, one); // NOLINT(clang-analyzer-unix.Malloc): it misreads uthash
            free(one);
        }
    }
}

void restart_delay_prune(int64_t now_ms)
{
    struct delay *delay = NULL, *next = NULL;
    pthread_mutex_lock(&lock);
    prune_restarts(now_ms);
    HASH_ITER(hh, delays, delay, next)
    {
        if (now_ms - delay->due_ms > RESTART_DELAY_MS_MAX) {
            HASH_DEL(delays, delay); // NOLINT(clang-analyzer-unix.Malloc): it misreads uthash
            free(delay);
        }
    }
    pthread_mutex_unlock(&lock);
}
