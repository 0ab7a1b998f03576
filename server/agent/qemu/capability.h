/* Whether this host can run virtual machines. Any thread; cheap enough for every report to the leader. */
#ifndef COVEY_SERVER_AGENT_QEMU_CAPABILITY_H
#define COVEY_SERVER_AGENT_QEMU_CAPABILITY_H

#include "server/model/machines/machine_support.h"

void qemu_find_support(struct machine_support *out);

#endif
