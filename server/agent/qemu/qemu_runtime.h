/* The runtime of virtual machines. */
#ifndef COVEY_SERVER_AGENT_QEMU_QEMU_RUNTIME_H
#define COVEY_SERVER_AGENT_QEMU_QEMU_RUNTIME_H

#include "server/agent/runtime/runtime.h"

extern const struct runtime runtime_qemu;

#endif
