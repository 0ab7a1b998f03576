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

static struct delay *delays;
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

void restart_delay_prune(int64_t now_ms)
{
    struct delay *delay = NULL, *next = NULL;
    pthread_mutex_lock(&lock);
    HASH_ITER(hh, delays, delay, next)
    {
        if (now_ms - delay->due_ms > RESTART_DELAY_MS_MAX) {
            HASH_DEL(delays, delay); // NOLINT(clang-analyzer-unix.Malloc): it misreads uthash
            free(delay);
        }
    }
    pthread_mutex_unlock(&lock);
}
