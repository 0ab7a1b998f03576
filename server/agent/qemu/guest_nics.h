/* The NICs of a running machine as the host sees them. The caller releases the results. Any thread. */
#ifndef COVEY_SERVER_AGENT_QEMU_GUEST_NICS_H
#define COVEY_SERVER_AGENT_QEMU_GUEST_NICS_H

#include "qemu.h"

/* Sets "host_name" in those of the guest's interfaces that have the MAC address of a NIC. */
void guest_nics__add_host_names(const struct host *host, const char *key, json_t *network);
/* Returns "network" for the state of a machine without an agent. It has the addresses that the host has seen in use. */
json_t *guest_nics__describe(const struct host *host, const char *key);
/* Returns the table "network" of SERVICE_METRICS (server/lib/agent_link/services.h). */
json_t *guest_nics__count(const struct host *host, const char *key);

#endif
