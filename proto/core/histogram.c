/* See histogram.h. */
#include "histogram.h"

#include <time.h>

const int64_t histogram_bounds_us[HISTOGRAM_BOUNDS] = {250,    1000,   2500,    10000,   25000,
                                                       100000, 250000, 1000000, 2500000, 10000000};

int64_t histogram_now_us(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

void histogram_record_since(struct histogram *histogram, int64_t began_us)
{
    const int64_t passed_us = histogram_now_us() - began_us;
    int bucket = 0;
    while (bucket < HISTOGRAM_BOUNDS && passed_us > histogram_bounds_us[bucket]) {
        bucket++;
    }
    atomic_fetch_add_explicit(&histogram->buckets[bucket], 1, memory_order_relaxed);
    atomic_fetch_add_explicit(&histogram->sum_us, (uint64_t)passed_us, memory_order_relaxed);
}
