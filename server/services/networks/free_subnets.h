/* Implemented in auto.c. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_FREE_SUBNETS_H
#define COVEY_SERVER_SERVICES_NETWORKS_FREE_SUBNETS_H

#include "proto/core/core.h"
#include "proto/core/error.h"

/* Fails if a network that the project can use, or an online member, has addresses in one of these subnets. They are
 * separated by commas, and other words are ignored. Blocks. */
int network_check_subnets_free(const char *project, const char *subnets, struct arena *arena, struct error *err);

#endif
