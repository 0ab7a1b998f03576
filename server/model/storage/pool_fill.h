/* How full a storage pool is, and when it will be full. Pure. */
#ifndef COVEY_SERVER_MODEL_STORAGE_POOL_FILL_H
#define COVEY_SERVER_MODEL_STORAGE_POOL_FILL_H

#include "proto/core/core.h"

enum {
    POOL_FULL_PERCENT = 90,       /* from here on, a pool is almost full */
    POOL_FILLING_S = 7 * 86400,   /* a pool that will be full sooner is a condition */
    POOL_GROWTH_S_MIN = 10 * 60,  /* shorter growth gives no forecast */
    POOL_FORECAST_FACTOR = 30,    /* a forecast reaches this many times as far as the growth that it rests on */
    POOL_BRIEF_FACTOR = 6,        /* likewise for less than an hour of growth, which is often just one large copy */
    POOL_SPARE_BYTES = 128 << 20, /* the helper that copies files leaves this much free */
};

/* The one figure for how full a pool is. It is rounded down, so that only a full pool has 100. `total_bytes` leaves out
 * the space that the file system keeps for root. */
unsigned pool_fill_percent(uint64_t used_bytes, uint64_t total_bytes);

/* Whether covey's hidden copies must give way (docs/design/space.md). */
bool pool_fill_is_almost_full(uint64_t used_bytes, uint64_t total_bytes);

/* The size of the largest copy that the pool can still take. */
int64_t pool_fill_space_for_copy(uint64_t used_bytes, uint64_t total_bytes);

struct pool_sample {
    int64_t unix_s;
    double used_bytes;
};
/* Returns the seconds until the pool is full, or 0 if it has not grown steadily. The samples are oldest first, each
 * holds until the next, and the last is the present. */
int64_t pool_fill_forecast_s(const struct pool_sample *samples, size_t count, double total_bytes);

/* "38 MiB", "1.2 GiB": two digits below 100, so that the text changes rarely. */
const char *pool_fill_size_text(int64_t bytes, struct arena *arena);
/* "less than an hour", "about 5 hours", "about 3 days" */
const char *pool_fill_time_text(int64_t seconds, struct arena *arena);

#endif
