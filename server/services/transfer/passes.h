/* Transfers volumes that are in use from one member or pool to another: passes copy nearly everything, and only the
 * last changes travel after the use has ended. These functions replace transfer_run() for transfers whose source is a
 * member. They block. */
#ifndef COVEY_SERVER_TRANSFER_PASSES_H
#define COVEY_SERVER_TRANSFER_PASSES_H

#include "transfer.h"

/* Fetches the snapshots of all transfers, and repeats passes over their volumes while that shortens the last one. */
int transfers_run_in_use(struct transfer *const *transfers, size_t count, struct error *err);
/* Completes the volume, which nothing uses any more. Without earlier passes, copies all of it. */
int transfer_run_last_pass(struct transfer *transfer, struct error *err);
/* For a live move: creates the volume with all files, but without copying its disk. That has the data of the replica or
 * the last snapshot if possible, and is otherwise one hole. */
int transfer_run_without_disk(struct transfer *transfer, struct error *err);

#endif
