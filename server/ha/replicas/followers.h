/* The custom volumes that are replicated with an instance, and what they mean for placement. Inside
 * transactions; everything lives in the given arena. */
#ifndef COVEY_SERVER_REPLICAS_FOLLOWERS_H
#define COVEY_SERVER_REPLICAS_FOLLOWERS_H

#include "server/services/instances/instance.h"
#include "server/services/placement/candidates.h"
#include "server/services/volumes/replica_parts.h"
#include "server/services/volumes/volumes.h"

struct followers {
    struct volume *volumes;
    size_t count;
};

/* The list is empty until all members can replicate volumes. */
int followers_load(struct sql *sql, const struct instance *instance, struct arena *arena, struct followers *out,
                   struct error *err);
/* Returns the volume that the device attaches, or NULL if that is none of them. */
const struct volume *followers_attached_by(const struct followers *followers, const struct device_settings *device);
/* Returns the first volume that the member's replica does not include, or NULL. */
const struct volume *followers_missing(const struct followers *followers, const struct replica_parts *parts,
                                       uint64_t member);
/* Returns the devices that attach none of these volumes, as they count on that other member (disks_for_move()). */
int followers_devices_on(struct sql *sql, const struct instance *instance, const struct followers *followers,
                         uint64_t member, struct arena *arena, struct device_set *out, struct error *err);
/* placement_load() for an instance that brings these volumes along. A member with a volume of the same name is refused.
 */
int followers_placement_load(struct sql *sql, const struct instance *instance, const struct followers *followers,
                             struct placement_query *query, struct arena *arena, struct error *err);

#endif
