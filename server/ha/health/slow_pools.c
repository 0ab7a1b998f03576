/* Pools that miss the survey's short time limit. Load can cause that, so they are asked again in the background with a
 * long limit. Until they answer in time again, the newest result of either survey stands in for theirs. Any thread. */
#include "health.h"

#include "server/core/base/background_task.h"

enum {
    PATIENT_MS = 30000,
    RESULT_AGE_MAX_MS = 5 * 60 * 1000, /* several rounds; an older result is from an earlier term as the leader */
};

struct result {
    struct pool_usage usage;
    int64_t asked_ms;
};

static struct {
    pthread_mutex_t lock; /* protects the other fields */
    struct arena arena;   /* initialized with the first results */
    struct result *results;
    size_t count;
} newest = {.lock = PTHREAD_MUTEX_INITIALIZER};

static const char *copy_text(const char *text, struct arena *arena)
{
    return text != NULL ? arena_strdup(arena, text) : NULL;
}

/* The caller holds the lock. */
static void remember(const struct survey *survey, const int64_t *asked_ms)
{
    if (newest.results != NULL) {
        arena_clear(&newest.arena);
    }
    arena_init(&newest.arena);
    newest.count = survey->pool_count;
    newest.results = arena_alloc(&newest.arena, (newest.count + 1) * sizeof *newest.results);
    for (size_t i = 0; i < newest.count; i++) {
        struct pool_usage usage = survey->pools[i];
        usage.pool = arena_strdup(&newest.arena, usage.pool);
        usage.member = NULL;
        usage.failure =
            usage.timed_out ? "Its storage does not answer in time." : copy_text(usage.failure, &newest.arena);
        newest.results[i] = (struct result){.usage = usage, .asked_ms = asked_ms[i]};
    }
}

/* The caller holds the lock. */
static const struct result *recall(const struct pool_usage *pool)
{
    for (size_t i = 0; i < newest.count; i++) {
        const struct result *one = &newest.results[i];
        if (one->usage.member_id == pool->member_id && str_eq(one->usage.pool, pool->pool)) {
            return time_mono_ms() - one->asked_ms <= RESULT_AGE_MAX_MS ? one : NULL;
        }
    }
    return NULL;
}

/* Leaves the newest result of each pool both in the survey and in `newest`. A timeout is a result only if the survey
 * was patient. */
static void merge(struct survey *survey, int64_t began_ms, bool is_patient)
{
    int64_t *asked_ms = arena_alloc(survey->arena, (survey->pool_count + 1) * sizeof *asked_ms);
    size_t count = 0;
    pthread_mutex_lock(&newest.lock);
    for (size_t i = 0; i < survey->pool_count; i++) {
        const struct pool_usage pool = survey->pools[i];
        const bool is_result = is_patient || !pool.timed_out;
        const struct result *known = recall(&pool);
        if (known != NULL && (!is_result || known->asked_ms > began_ms)) {
            struct pool_usage *usage = &survey->pools[count];
            *usage = known->usage;
            usage->pool = pool.pool;
            usage->member = pool.member;
            usage->failure = copy_text(usage->failure, survey->arena);
            asked_ms[count++] = known->asked_ms;
        } else if (is_result) {
            survey->pools[count] = pool;
            asked_ms[count++] = began_ms;
        }
    }
    survey->pool_count = count;
    remember(survey, asked_ms);
    pthread_mutex_unlock(&newest.lock);
}

static int64_t ask_patiently(void *ud)
{
    const int64_t began_ms = time_mono_ms();
    struct arena arena;
    struct survey survey;
    arena_init(&arena);
    if (survey_take_pools(&survey, PATIENT_MS, &arena, ERROR_IGNORED) == STATUS_OK) { /* or else the next round asks */
        merge(&survey, began_ms, true);
    }
    arena_clear(&arena);
    return BACKGROUND_DONE;
}

void slow_pools_resolve(struct survey *survey)
{
    static struct background_task task = {.name = "slow-pools", .run = ask_patiently};
    bool any_late = false;
    for (size_t i = 0; i < survey->pool_count; i++) {
        any_late = any_late || survey->pools[i].timed_out;
    }
    merge(survey, time_mono_ms(), false);
    if (any_late && !background_task_running(&task)) {
        background_task_request(&task);
    }
}
