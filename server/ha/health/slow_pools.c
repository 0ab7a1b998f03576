/* Pools that miss the survey's short time limit. Load can cause that, so they are asked again in the background with a
 * long limit, and that result stands in for theirs until they answer in time again. Any thread. */
#include "health.h"

#include "server/core/base/background_task.h"
#include <stdlib.h>

enum { PATIENT_MS = 30000 };

static struct {
    pthread_mutex_t lock; /* protects the other fields */
    struct arena *arena;  /* NULL before the first result */
    struct pool_usage *pools;
    size_t count;
} patient = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int64_t ask_patiently(void *ud)
{
    struct arena *arena = xmalloc(sizeof *arena);
    struct survey survey;
    arena_init(arena);
    if (survey_take_pools(&survey, PATIENT_MS, arena, ERROR_IGNORED) == STATUS_OK) { /* or else the next round asks */
        pthread_mutex_lock(&patient.lock);
        struct arena *former = patient.arena;
        patient.arena = arena;
        patient.pools = survey.pools;
        patient.count = survey.pool_count;
        pthread_mutex_unlock(&patient.lock);
        arena = former;
    }
    if (arena != NULL) {
        arena_clear(arena);
        free(arena);
    }
    return BACKGROUND_DONE;
}

bool slow_pool_resolve(struct pool_usage *pool, struct arena *arena)
{
    static struct background_task task = {.name = "slow-pools", .run = ask_patiently};
    const bool late = pool->timed_out;
    bool known = !late;
    pthread_mutex_lock(&patient.lock);
    for (size_t i = 0; i < patient.count; i++) {
        struct pool_usage *one = &patient.pools[i];
        if (one->member_id != pool->member_id || !str_eq(one->pool, pool->pool)) {
            continue;
        }
        if (!late) {
            one->member_id = 0; /* outdated */
            continue;
        }
        struct pool_usage found = *one;
        found.pool = pool->pool;
        found.member = pool->member;
        found.failure = one->timed_out         ? "Its storage does not answer in time."
                        : one->failure != NULL ? arena_strdup(arena, one->failure)
                                               : NULL;
        *pool = found;
        known = true;
    }
    pthread_mutex_unlock(&patient.lock);
    if (late && !background_task_running(&task)) {
        background_task_request(&task);
    }
    return known;
}
