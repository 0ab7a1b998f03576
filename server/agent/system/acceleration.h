/* Whether this host runs virtual machines with KVM or under emulation. Any thread; never blocks. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_ACCELERATION_H
#define COVEY_SERVER_AGENT_SYSTEM_ACCELERATION_H

#include "proto/core/core.h"

/* The daemon passes on the member's key vm.emulation. */
void acceleration_request_emulation(bool requested);

/* Sets *emulated if emulation was requested. Otherwise KVM must be usable: FAILED_PRECONDITION says why it is not. */
int acceleration_choose(bool *emulated, struct error *err);

#endif
