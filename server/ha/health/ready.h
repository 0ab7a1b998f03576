/* The readiness probe, for other directories. */
#ifndef COVEY_SERVER_HEALTH_READY_H
#define COVEY_SERVER_HEALTH_READY_H

#include "proto/core/core.h"

/* Whether this member serves, and a leader with a quorum answers it. Blocks for two seconds at most. */
bool member_is_ready(struct arena *arena);

#endif
