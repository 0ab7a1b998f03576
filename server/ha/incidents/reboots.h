/* A member tells the leader when its host begins to shut down, and when it serves again. Until the member is overdue,
 * its absence is then no incident. */
#ifndef COVEY_SERVER_HA_INCIDENTS_REBOOTS_H
#define COVEY_SERVER_HA_INCIDENTS_REBOOTS_H

/* Call in a shutdown that stops the instances, before the evacuation. Blocks for a few seconds at most, and logs a
 * failure. */
void reboot_announce(void);

#endif
