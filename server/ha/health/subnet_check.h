/* Reports the managed networks whose subnet overlaps with that of another interface of this host. */
#ifndef COVEY_SERVER_HA_HEALTH_SUBNET_CHECK_H
#define COVEY_SERVER_HA_HEALTH_SUBNET_CHECK_H

#include "proto/core/core.h"

/* Replaces this member's conditions of the kind WARNING_SUBNET_OVERLAP, unless the addresses cannot be read. */
void check_subnets(struct arena *arena);

#endif
