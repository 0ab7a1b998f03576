/* Reports the host's load, memory and uptime. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_LOAD_H
#define COVEY_SERVER_AGENT_SYSTEM_LOAD_H

#include "specs.h"

void host__load(Covey__V1__SystemInfo *out, struct arena *arena);

#endif
