/* Roots in pools that all members see. */
#ifndef COVEY_SERVER_INSTANCES_SHARED_ROOT_H
#define COVEY_SERVER_INSTANCES_SHARED_ROOT_H

#include "covey/internal/v1/agent.pb-c.h"
#include "proto/core/core.h"

/* After a failure on `member`, which is to have the root: a leader that died may have let another member take it. Then that one gives it up, and true says that
 * `member` has it now. The caller holds the instance, which runs nowhere. On the leader; blocks. */
bool shared_root_bring(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member, struct arena *arena);

#endif
