/* The ability `capture` of virtual machines. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_CAPTURE_H
#define COVEY_SERVER_AGENT_QEMU_CAPTURE_H

#include "server/agent/runtime/capture.h"

/* In the run-time directory: why the guest did not freeze its file systems for the last copy. */
#define CAPTURE_FAULT_FILE "freeze-fault"

extern const struct runtime_capture machine_capture;
/* For every start: applies agent.freeze, and forgets the fault of the last run. */
int machine_capture__begin_run(struct host *host, const char *key, const InstanceSpec *spec, struct error *err);

#endif
