/* The one check for instances that have been running since a release before 0.5 started them. Their supervisors, guest
 * agents and records may lack what this version relies on. Any thread; reads files. */
#ifndef COVEY_SERVER_AGENT_DEVICES_OUTDATED_START_H
#define COVEY_SERVER_AGENT_DEVICES_OUTDATED_START_H

#include "server/agent/system/host_context.h"

/* Call this before the devices of a running instance change. Fails with FAILED_PRECONDITION if it needs a restart. */
int outdated_start__admit_devices(const struct host *host, const char *key, struct error *err);
/* Reports each such instance as a condition, and each one that is still exempt from its network's inbound rules. */
void host_check_starts(struct host *host);

#endif
