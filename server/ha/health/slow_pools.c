/* Pools that miss the survey's short time limit. Load can cause that, so they are asked again in the background with a
 * long limit. Until they answer in time again, the newest result of either survey stands in for theirs. Any thread. */
#include "health.h"

#include "server/core/base/background_task.h"

enum { PATIENT_MS = 30000 };

static struct {
    pthread_mutex_t lock; /* protects the other fields */
    struct arena arena;   /* initialized with the first result */
    struct pool_usage *pools;
    size_t count;
} newest = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* The caller holds the lock. */
static void remember(const struct survey *survey)
{
    if (newest.pools != NULL) {
        arena_clear(&newest.arena);
    }
    arena_init(&newest.arena);
    newest.count = survey->pool_count;
    newest.pools = arena_alloc(&newest.arena, (newest.count + 1) * sizeof *newest.pools);
    for (size_t i = 0; i < newest.count; i++) {
        struct pool_usage *copy = &newest.pools[i];
        *copy = survey->pools[i];
        copy->pool = arena_strdup(&newest.arena, copy->pool);
        copy->member = NULL;
        copy->failure = copy->failure != NULL ? arena_strdup(&newest.arena, copy->failure) : NULL;
    }
}

static int64_t ask_patiently(void *ud)
{
    struct arena arena;
    struct survey survey;
    arena_init(&arena);
    if (survey_take_pools(&survey, PATIENT_MS, &arena, ERROR_IGNORED) == STATUS_OK) { /* or else the next round asks */
        pthread_mutex_lock(&newest.lock);
        remember(&survey);
        pthread_mutex_unlock(&newest.lock);
    }
    arena_clear(&arena);
    return BACKGROUND_DONE;
}

/* Returns false if nothing is known about the pool. The caller holds the lock. */
static bool recall(struct pool_usage *pool, struct arena *arena)
{
    for (size_t i = 0; i < newest.count; i++) {
        struct pool_usage found = newest.pools[i];
        if (found.member_id != pool->member_id || !str_eq(found.pool, pool->pool)) {
            continue;
        }
        found.pool = pool->pool;
        found.member = pool->member;
        if (found.timed_out) {
            found.failure = "Its storage does not answer in time.";
        } else if (found.failure != NULL) {
            found.failure = arena_strdup(arena, found.failure);
        }
        *pool = found;
        return true;
    }
    return false;
}

void slow_pools_resolve(struct survey *survey)
{
    static struct background_task task = {.name = "slow-pools", .run = ask_patiently};
    bool any_late = false;
    size_t known = 0;
    pthread_mutex_lock(&newest.lock);
    for (size_t i = 0; i < survey->pool_count; i++) {
        struct pool_usage pool = survey->pools[i];
        any_late = any_late || pool.timed_out;
        if (!pool.timed_out || recall(&pool, survey->arena)) {
            survey->pools[known++] = pool;
        }
    }
    survey->pool_count = known;
    remember(survey);
    pthread_mutex_unlock(&newest.lock);
    if (any_late && !background_task_running(&task)) {
        background_task_request(&task);
    }
}
