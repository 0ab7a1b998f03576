/* Reports what the agents of running machines could not set up, as conditions. */
#ifndef COVEY_SERVER_AGENT_QEMU_GUEST_CHECK_H
#define COVEY_SERVER_AGENT_QEMU_GUEST_CHECK_H

#include "server/agent/system/specs.h"

/* Only reads small files, and never waits for a guest. One thread at a time. */
void host_check_guests(struct host *host);

#endif
