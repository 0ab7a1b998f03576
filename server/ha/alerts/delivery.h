/* The state of the deliveries, for other directories. */
#ifndef COVEY_SERVER_HA_ALERTS_DELIVERY_H
#define COVEY_SERVER_HA_ALERTS_DELIVERY_H

#include "proto/core/core.h"

/* Why the receiver gets no messages, or "". On the leader; never blocks. */
const char *delivery_problem(const char *receiver, struct arena *arena);

#endif
