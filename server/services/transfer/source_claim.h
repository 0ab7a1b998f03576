/* Ends the claim of a copy, refresh or publication on its source as early as possible. The source's member takes a
 * hidden snapshot, which the transfer reads instead of the volume. That snapshot and the others that the transfer reads
 * stay on the member until the end, even if their object is moved, or is ephemeral and stops.
 * Thread: the operation's; blocks. */
#ifndef COVEY_SERVER_SERVICES_TRANSFER_SOURCE_CLAIM_H
#define COVEY_SERVER_SERVICES_TRANSFER_SOURCE_CLAIM_H

#include "server/core/operations/jobs.h"
#include "transfer.h"

#define SOURCE_SNAPSHOT_NAME "source-taken" /* in volume_copies, once the hidden snapshot is complete */

struct source_claim {
    /* The caller sets these, and zeroes the rest. */
    struct transfer *transfer; /* has its source on a member, and its snapshots; without a destination for an image */
    struct job *job;
    enum job_kind kind; /* of the job's claim on the source */
    int64_t id;         /* of the source's instance or volume */
    int64_t pool;       /* that has the source */
    /* Optional: the transfers of the instance's custom volumes, with their sources. They show the root's instant. */
    struct transfer **volumes;
    size_t volume_count;
    struct job *volume_job;    /* optional: its claims of JOB_VOLUME_COPY end once only snapshots are read */
    bool accepts_inconsistent; /* if there is no space for snapshots, volumes in use are read one after another */

    bool is_recorded; /* the hidden snapshot */
    bool is_kept;     /* the source, by copied_sources.h */
    struct copies_pin *pin;
    const struct error *outcome;
};

/* The claim stays if a snapshot would cost as much as the copy, or if a pool that cannot clone has no space for one or
 * no writer. It then admits limits and pauses, except on a running machine. A resumed operation reads
 * the snapshot of its earlier run. `err` must also get the transfer's failure, and last until source_claim_end().
 * With `volumes`, a claim that stays must last until all transfers have ended. */
int source_claim_shorten(struct source_claim *claim, struct error *err);
/* Whether the source is a container whose member accepts limits and pauses while it is frozen for the copy. */
bool source_claim_admits_changes(const struct source_claim *claim);
/* Lets the snapshots be removed. Call it after a failure too. Accepts a zeroed struct. */
void source_claim_end(struct source_claim *claim);

#endif
