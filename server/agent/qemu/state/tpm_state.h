/* The files of a TPM in a live move. The functions do nothing for a machine without one. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_TPM_STATE_H
#define COVEY_SERVER_AGENT_QEMU_TPM_STATE_H

#include "server/agent/qemu/hardware/hardware_parts.h"

/* After a state was loaded: writes them to stable storage. */
int tpm_state__flush(const struct part_owner *machine, struct error *err);
/* For a paused machine: copies them to the root volume at this path, and flushes the copies. */
int tpm_state__copy(const struct part_owner *machine, const char *volume, struct error *err);
/* The TPM uses those copies from now on. The machine must not have run since. Can be repeated, also after it has. */
int tpm_state__pivot(const struct part_owner *machine, const char *volume, struct error *err);

#endif
