/* The bytes of a volume, to another place in the cluster. */
#ifndef COVEY_SERVER_VOLUMES_BRING_H
#define COVEY_SERVER_VOLUMES_BRING_H

#include "covey/internal/v1/volume.pb-c.h"
#include "server/core/base/daemon.h"

struct volume_way {
    uint64_t from, to;          /* members; may be one */
    const char *address, *name; /* of `from` */
};
/* Inside of a transaction: the way between two members. */
int volume_way_find(struct sql *sql, uint64_t from, uint64_t to, struct arena *arena, struct volume_way *out,
                    struct error *err);
/* Whether its beginning can be reached: the end would try for long. */
int volume_way_check(const struct volume_way *way, struct error *err);
/* For the leader, outside of transactions: `to` gets a new custom volume or snapshot with what `source` holds. Blocks;
 * may be repeated. */
int volume_bring(const struct volume_way *way, Covey__Internal__V1__VolumeSpec *source,
                 Covey__Internal__V1__VolumeSpec *target, struct arena *arena, struct error *err);
/* The same where `like` is on member `to` and has much of it: between members only the differences travel. */
int volume_bring_like(const struct volume_way *way, Covey__Internal__V1__VolumeSpec *source,
                      Covey__Internal__V1__VolumeSpec *target, Covey__Internal__V1__VolumeSpec *like,
                      struct arena *arena, struct error *err);

#endif
