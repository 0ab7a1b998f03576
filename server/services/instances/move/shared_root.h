/* Root volumes in pools that all members share. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_SHARED_ROOT_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_SHARED_ROOT_H

#include "covey/internal/v1/agent.pb-c.h"
#include "proto/core/core.h"

/* Call this after `member` has failed to take the root: a leader that died may have given it to another member. That
 * member releases it. Returns true if `member` has it now. The instance must be locked and stopped. On the leader;
 * blocks. */
bool shared_root_bring(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member, struct arena *arena);
/* The same after a failed start, also for the custom volumes, which volumes_attach_begin() must have given to `member`.
 * A request that had to wait for Ceph on another member may have taken one since. */
bool shared_volumes_bring(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member, struct arena *arena);

#endif
