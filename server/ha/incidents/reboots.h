/* A member tells the leader when its host begins to shut down, and when it serves again. Until the member is overdue,
 * its absence is then no incident. */
#ifndef COVEY_SERVER_HA_INCIDENTS_REBOOTS_H
#define COVEY_SERVER_HA_INCIDENTS_REBOOTS_H

#include "server/core/base/daemon.h"

/* Call in a shutdown that stops the instances, before the evacuation. Blocks for a few seconds at most, and logs a
 * failure. */
void reboot_announce(void);
/* Whether this host has shut down cleanly, and no leader has learned of its return yet. */
bool reboot_is_unfinished(void);

enum { REBOOT_BETWEEN_HOSTS = 0 }; /* the stored phase of a rolling reboot in which no host has its turn */

/* Finds the member that a running rolling reboot is taking out of service, and will restore. 0 if there is none. */
int reboot_find_turn(struct sql *sql, uint64_t *member, struct error *err);

#endif
