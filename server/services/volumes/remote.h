/* Custom volumes in pools that all members share. The row names the member that has the volume or had it last, and only
 * that member works on it. Instances on other members can attach a `concurrent` volume nevertheless. On the leader;
 * blocks. */
#ifndef COVEY_SERVER_VOLUMES_REMOTE_H
#define COVEY_SERVER_VOLUMES_REMOTE_H

#include "covey/internal/v1/agent.pb-c.h"
#include "proto/core/core.h"

struct remote_volumes {
    int64_t *ids;
    size_t count;
};
/* Hands the shared volumes in the list over to the instance's member. They stay there until remote_volumes_leave(),
 * which follows their attachment. FAILED_PRECONDITION if an instance on another member is using one. A concurrent
 * volume stays where it is, and its specification gets POOL_SOLE_USER if that applies. */
int remote_volumes_come(Covey__Internal__V1__DeviceVolume *const *list, size_t count, uint64_t member,
                        struct arena *arena, struct remote_volumes *out, struct error *err);
void remote_volumes_leave(const struct remote_volumes *volumes);
/* Whether an instance that may change the owners of a concurrent volume's files is attaching the volume, on another
 * member than `holder`. Does not block. */
bool remote_volume_is_claimed(int64_t id, uint64_t holder);
/* Keeps the volume on this member until remote_volume_unpin(), so that a request there cannot take it back from the
 * next one. ABORTED if it has already left. */
int remote_volume_pin(int64_t id, uint64_t member, struct error *err);
void remote_volume_unpin(int64_t id);
/* Hands the volumes of a member that is about to leave over to another. Fails for one that a running instance uses. */
int remote_volumes_hand_on(uint64_t member, struct error *err);
/* Adds the periodic job that takes over the unlocked volumes of offline members. */
void remote_volumes_register(void);

#endif
