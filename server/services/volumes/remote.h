/* Custom volumes of pools that all members see: their rows name the member that has one, or had it last, and only that one works on it. On the leader; blocks. */
#ifndef COVEY_SERVER_VOLUMES_REMOTE_H
#define COVEY_SERVER_VOLUMES_REMOTE_H

#include "covey/internal/v1/agent.pb-c.h"
#include "proto/core/core.h"

struct remote_volumes {
    int64_t *ids;
    size_t count;
};
/* Those among an instance's volumes come to its member, and stay there until remote_volumes_leave(), when the instance has attached them.
 * FAILED_PRECONDITION when an instance that runs on another member has one. */
int remote_volumes_come(Covey__Internal__V1__DeviceVolume *const *list, size_t count, uint64_t member,
                        struct arena *arena, struct remote_volumes *out, struct error *err);
void remote_volumes_leave(const struct remote_volumes *volumes);
/* This member is about to go: others have its volumes afterwards, but those that running instances use. */
int remote_volumes_hand_on(uint64_t member, struct error *err);

#endif
