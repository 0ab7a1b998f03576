/* Reports as conditions what the agents of machines could not set up, and machines that wait for their storage. */
#ifndef COVEY_SERVER_AGENT_QEMU_GUEST_CHECK_H
#define COVEY_SERVER_AGENT_QEMU_GUEST_CHECK_H

#include "server/agent/system/specs.h"

/* Reads small files and asks the supervisors, but never waits for a guest. One thread at a time. */
void host_check_guests(struct host *host);

#endif
