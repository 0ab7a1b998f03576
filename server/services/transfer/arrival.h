/* Data that is new to a project with a strict disk quota (server/core/base/disk_usage.h). The destination refuses a
 * volume that exceeds its size, and measures the snapshots. The write that stores the rows then runs as a
 * quota_write(), which admits them. */
#ifndef COVEY_SERVER_TRANSFER_ARRIVAL_H
#define COVEY_SERVER_TRANSFER_ARRIVAL_H

#include "transfer.h"

/* Asks the member what a snapshot holds. *bytes is -1 if its pool cannot tell. Returns false after a failure, which
 * leaves the snapshot counted with the size of its disk. Blocks. */
bool arrival_measure(uint64_t member, const Covey__Internal__V1__VolumeSpec *snapshot, struct arena *arena,
                     int64_t *bytes);
/* Inside a write: stores that result for the snapshot with this volume ID. */
int arrival_store_bytes(struct sql *sql, const char *volume, int64_t bytes, struct error *err);
/* The same for the snapshots of a transfer, after their rows were inserted. */
int arrival_store(struct sql *sql, const struct transfer *transfer, struct error *err);

/* For transfer.c: before and after the data is fetched. */
void transfer__announce_arrival(struct transfer *transfer);
void transfer__measure_arrival(struct transfer *transfer);

#endif
