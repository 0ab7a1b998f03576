/* The hardware that a new virtual machine gets without asking for it. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MACHINES_NEW_HARDWARE_H
#define COVEY_SERVER_SERVICES_INSTANCES_MACHINES_NEW_HARDWARE_H

#include "server/core/base/settings.h"

/* Whether the expanded configuration asks for the hardware of Windows. Pure. */
bool machine_runs_windows(const struct settings *config);
/* Adds keys and devices to `own`, and replaces none of `expanded`. `original` is the configuration of the machine whose
 * disk the new one gets, with its volatile keys, or NULL. Pure. */
void machine_complete_hardware(struct spec *own, const struct spec *expanded, const struct settings *original,
                               struct arena *arena);
/* A configuration that replaces `old` keeps the volatile keys of the hardware, unless it has other values. Pure. */
void machine_keep_hardware_keys(const struct settings *old, struct settings *next, struct arena *arena);

#endif
