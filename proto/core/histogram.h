/* Histograms of durations for the metrics. Any thread; takes no lock. */
#ifndef COVEY_PROTO_CORE_HISTOGRAM_H
#define COVEY_PROTO_CORE_HISTOGRAM_H

#include <stdatomic.h>
#include <stdint.h>

enum { HISTOGRAM_BOUNDS = 10 };
extern const int64_t histogram_bounds_us[HISTOGRAM_BOUNDS]; /* ascending upper bounds of the buckets */

struct histogram {                                  /* zero-initialize */
    _Atomic uint64_t buckets[HISTOGRAM_BOUNDS + 1]; /* not cumulative; the last has no bound */
    _Atomic uint64_t sum_us;
};

int64_t histogram_now_us(void); /* monotonic */
/* Records the time that has passed since histogram_now_us() returned `began_us`. */
void histogram_record_since(struct histogram *histogram, int64_t began_us);

#endif
