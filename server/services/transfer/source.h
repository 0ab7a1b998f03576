/* The table that each kind of source provides. Private to this directory. */
#ifndef COVEY_SERVER_TRANSFER_SOURCE_H
#define COVEY_SERVER_TRANSFER_SOURCE_H

#include "server/cluster/agents.h"
#include "transfer.h"

struct transfer_source {
    /* NULL if the source has no snapshots, or if they arrive with the volume. */
    int (*fetch_snapshots)(struct transfer *transfer, struct error *err);
    int (*fetch_volume)(struct transfer *transfer, struct error *err);
    /* NULL unless the source waits for the outcome. */
    void (*finish)(struct transfer *transfer, bool stored);
    bool times_in_seconds; /* creation times of snapshots have lost their fractions */
};

/* The route of calls to the agent of the member that receives the volume. */
struct agent_route transfer__route(const struct transfer *transfer);
/* The same to any member. With `freezes`, the call ends when the source is a running container that is stopped. */
struct agent_route transfer__route_to(const struct transfer *transfer, uint64_t member, bool freezes);

/* The ID of the destination's snapshot that comes before this part, or "". */
char *transfer__preceding(const struct transfer *transfer, const struct transfer_part *part);

/* Fetches a volume that is not in use, starting from transfer->replica. */
int transfer__run_from_replica(struct transfer *transfer, struct error *err);

/* Whether the part has a disk that shares data with the preceding snapshot only if the next function fetches it. */
bool transfer__follows_snapshot(const struct transfer *transfer, const struct transfer_part *part);
int transfer__run_from_snapshot(struct transfer *transfer, const struct transfer_part *part, struct error *err);

/* UNAVAILABLE if the member that is the source is offline. The destination would otherwise try for a long time. */
int transfer__check_source_online(const struct transfer *transfer, struct error *err);

/* Has the destination create the root volume as `request` describes, and sets transfer->keys. */
int transfer__create_root(struct transfer *transfer, struct agent_route route,
                          Covey__Internal__V1__CreateInstanceRequest *request, struct error *err);
/* Adds the transfer's subject to the error, and returns its code. */
int transfer__name_failure(const struct transfer *transfer, struct error *err);

#endif
