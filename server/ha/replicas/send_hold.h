/* An update of replicas whose source has no disk space for hidden snapshots. The instance then stays frozen, and the
 * targets read its volumes under the names of those snapshots. Thread: the operation's; the functions block. */
#ifndef COVEY_SERVER_HA_REPLICAS_SEND_HOLD_H
#define COVEY_SERVER_HA_REPLICAS_SEND_HOLD_H

#include "covey/internal/v1/volume.pb-c.h"
#include "proto/rpc/rpc.h"

struct source_hold {       /* starts zeroed */
    struct rpc_call *call; /* NULL unless the volumes are held */
    uint64_t member;
    const Covey__Internal__V1__SnapshotVolumeRequest *request; /* borrowed */
};

/* Holds the volumes if their snapshots would not fit. Otherwise the caller takes the snapshots, and
 * *response is unchanged. */
int source_hold_begin(struct source_hold *hold, uint64_t member,
                      const Covey__Internal__V1__SnapshotVolumeRequest *request, struct arena *arena,
                      Covey__Internal__V1__SnapshotVolumeResponse **response, struct error *err);
/* After a transfer: fails if the hold has ended, because the instance may have written to what was being read. */
int source_hold_check(const struct source_hold *hold, struct arena *arena, struct error *err);
void source_hold_end(struct source_hold *hold);

#endif
