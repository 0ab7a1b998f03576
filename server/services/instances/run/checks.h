/* Finds the conditions of instances. The checks run periodically, and when the doctor asks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_CHECKS_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_CHECKS_H

#include "proto/core/error.h"

/* On the leader: reports the instances that should run and do not, although their member is in service, and withdraws
 * the stops that guests have ignored. Blocks. */
int instances_check_power(struct error *err);
/* After that check: carries out the stops that are still recorded although their operations have failed. Ends at the
 * first member that does not answer. Blocks. */
void instances_repeat_stops(void);
/* At the daemon's start: checks the devices of this member's instances from now on. */
void instances_watch_devices(void);

#endif
