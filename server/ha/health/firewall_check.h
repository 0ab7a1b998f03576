/* The check of the host's other firewalls. */
#ifndef COVEY_SERVER_HEALTH_FIREWALL_CHECK_H
#define COVEY_SERVER_HEALTH_FIREWALL_CHECK_H

#include "health.h"

/* Replaces this member's conditions of the kind WARNING_FIREWALL, unless the rules cannot be read. Blocks while nft
 * runs. One thread at a time. */
void check_firewalls(struct arena *arena);

#endif
