/* Copies the DHCP leases of standard bridges that have zones from the members into the table zone_leases. */
#ifndef COVEY_SERVER_SERVICES_ZONES_LEASES_H
#define COVEY_SERVER_SERVICES_ZONES_LEASES_H

#include "proto/core/core.h"

/* Asks the connected members, and writes only differences. A member that does not answer keeps its rows. Runs on the
 * leader, one call at a time, and blocks. */
int zone_leases_collect(struct error *err);

#endif
