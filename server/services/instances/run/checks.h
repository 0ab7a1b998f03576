/* Finds the conditions of instances. The checks run periodically, and when the doctor asks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_CHECKS_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_CHECKS_H

#include "proto/core/error.h"

/* On the leader: reports the instances that should run and do not, although their member is in service. Blocks. */
int instances_check_power(struct error *err);
/* For the sweep: the same, unless the last check found nothing, and neither the database nor a status has changed. */
int instances_check_power_if_changed(struct error *err);
/* At the daemon's start: checks the devices of this member's instances from now on. */
void instances_watch_devices(void);

#endif
