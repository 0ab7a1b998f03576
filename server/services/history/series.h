/* A series of usage values in a file of fixed size: one day by the minute, and 30 days by the half hour. New values
 * overwrite the oldest. Files are not synced, and a damaged slot reads as a gap. The functions block on file I/O. */
#ifndef COVEY_SERVER_SERVICES_HISTORY_SERIES_H
#define COVEY_SERVER_SERVICES_HISTORY_SERIES_H

#include "proto/core/core.h"

/* The order is part of the file format. */
enum quantity {
    QUANTITY_CPU,
    QUANTITY_DISK_READ,
    QUANTITY_DISK_WRITTEN,
    QUANTITY_RECEIVED,
    QUANTITY_SENT,
    QUANTITY_RATES, /* the quantities before this one are counters when measured, and rates when stored */
    QUANTITY_MEMORY = QUANTITY_RATES,
    QUANTITY_DISK_SPACE,
    QUANTITIES
};

enum { SERIES_KEPT_S = 30 * 86400, SERIES_STEPS_MAX = 360 };

/* The steps that a request asks for. The last one includes the present. */
struct series_range {
    int64_t start_s, step_s;
    size_t steps;
};

struct series_step { /* zero-initialize */
    double weight;   /* the number of measurements; 0 is a gap */
    double sums[QUANTITIES];
};

/* `name` is 1h, 24h, 7d, 30d, or empty for the first. */
int series_range_parse(const char *name, int64_t now_s, struct series_range *out, struct error *err);
/* Creates the file if it is missing. One thread writes. */
int series_add(const char *path, int64_t now_s, const double values[QUANTITIES], struct error *err);
/* Adds the file's values to the `range->steps` elements of `steps`. A missing file has no values. */
int series_read(const char *path, const struct series_range *range, struct series_step *steps, struct error *err);
/* Deletes the files that have only expired values, and the least recently written ones beyond `files_max`. */
void series_sweep(const char *directory, int64_t now_s, size_t files_max);

#endif
