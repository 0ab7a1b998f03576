/* The used space of this member's pools over time, and the forecast from it. The leader has each pool measured once a
 * minute. The last hour stays in memory. A file gets a value at most every half hour, and only after a change, so an
 * idle pool causes no write. Any thread. */
#include "history.h"

#include "proto/core/cleanup.h"
#include "server/agent/storage/pool_space.h"
#include "server/core/base/daemon.h"
#include "server/model/storage/pool_fill.h"

#include "proto/core/time_units.h"
#include <math.h>
#include <string.h>
#include <utlist.h>

enum {
    RECENT_STEP_S = 50,
    RECENT_S = 3600 + 2 * 60,
    STORED_STEP_S = 1800,
    STORED_STEPS = 9 * 48,  /* a day more than the longest span of a forecast */
    CHANGE_DIVISOR = 10000, /* of the pool's size: a smaller change is not stored */
    SAMPLES_MAX = STORED_STEPS + RECENT_S / RECENT_STEP_S + 4,
};

struct pool_history {
    char *name;
    struct pool_sample samples[SAMPLES_MAX]; /* oldest first */
    size_t count;
    struct pool_sample stored; /* the last value in the file */
    struct pool_history *next;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects `pools` */
static struct pool_history *pools;

static char *path_of(const char *pool)
{
    return xasprintf("%s/history/pools/%s", the_daemon->dir, pool);
}

/* A file that cannot be read only delays the forecast. */
static void load(struct pool_history *pool, int64_t now_s)
{
    const struct series_range range = {(now_s / STORED_STEP_S + 1 - STORED_STEPS) * STORED_STEP_S, STORED_STEP_S,
                                       STORED_STEPS};
    AUTO(free_memory) char *path = path_of(pool->name);
    AUTO(free_memory) struct series_step *steps = xcalloc(STORED_STEPS, sizeof *steps);
    series_read(path, &range, steps, ERROR_IGNORED);
    for (size_t i = 0; i < STORED_STEPS; i++) {
        if (steps[i].weight > 0) {
            pool->stored = (struct pool_sample){range.start_s + (int64_t)i * STORED_STEP_S,
                                                steps[i].sums[QUANTITY_DISK_SPACE] / steps[i].weight};
            pool->samples[pool->count++] = pool->stored;
        }
    }
}

static struct pool_history *find(const char *name)
{
    struct pool_history *pool = pools;
    while (pool != NULL && !str_eq(pool->name, name)) {
        pool = pool->next;
    }
    return pool;
}

/* Of the samples before the last hour, the first in each half hour stays. Those from a clock that was ahead go. */
static void thin_out(struct pool_history *pool, int64_t now_s)
{
    size_t kept = 0;
    for (size_t i = 0; i < pool->count; i++) {
        const int64_t unix_s = pool->samples[i].unix_s;
        const bool is_first = kept == 0 || pool->samples[kept - 1].unix_s / STORED_STEP_S != unix_s / STORED_STEP_S;
        if (unix_s <= now_s && unix_s > now_s - (int64_t)STORED_STEPS * STORED_STEP_S &&
            (is_first || unix_s > now_s - RECENT_S)) {
            pool->samples[kept++] = pool->samples[i];
        }
    }
    pool->count = kept;
}

/* The sampler reports a directory that takes no writes. */
static void store(const char *pool, struct pool_sample sample)
{
    const double values[QUANTITIES] = {[QUANTITY_DISK_SPACE] = sample.used_bytes};
    AUTO(free_memory) char *directory = path_of("");
    AUTO(free_memory) char *path = path_of(pool);
    if (dir_make(directory, 0700, ERROR_IGNORED) == STATUS_OK) {
        series_add(path, sample.unix_s, values, ERROR_IGNORED);
    }
}

static int64_t add_measurement(const char *name, uint64_t used_bytes, uint64_t total_bytes)
{
    pthread_mutex_lock(&lock);
    const struct pool_sample now = {time_unix_ns() / NS_PER_S, (double)used_bytes};
    struct pool_history *pool = find(name);
    if (pool == NULL) {
        pool = xcalloc(1, sizeof *pool);
        pool->name = xstrdup(name);
        load(pool, now.unix_s);
        LL_PREPEND(pools, pool);
    }
    thin_out(pool, now.unix_s);
    covey_assert(pool->count < SAMPLES_MAX);
    pool->samples[pool->count] = now;
    const int64_t seconds = pool_fill_forecast_s(pool->samples, pool->count + 1, (double)total_bytes);
    if (pool->count == 0 || now.unix_s - pool->samples[pool->count - 1].unix_s >= RECENT_STEP_S) {
        pool->count++;
    }
    const bool stores = now.unix_s / STORED_STEP_S != pool->stored.unix_s / STORED_STEP_S &&
                        fabs(now.used_bytes - pool->stored.used_bytes) > (double)total_bytes / CHANGE_DIVISOR;
    if (stores) {
        pool->stored = now;
    }
    pthread_mutex_unlock(&lock);
    if (stores) {
        store(name, now);
    }
    return seconds;
}

static void forget(const char *name)
{
    AUTO(free_memory) char *path = path_of(name);
    unlink(path); /* an unused pool has none */
    pthread_mutex_lock(&lock);
    struct pool_history *pool = find(name);
    if (pool != NULL) {
        LL_DELETE(pools, pool);
        free(pool->name);
        free(pool);
    }
    pthread_mutex_unlock(&lock);
}

void history__observe_pools(void)
{
    static const struct pool_observer observer = {.measured = add_measurement, .deleted = forget};
    pool_space_observe(&observer);
}
