/* Loads the kernel modules that containers and drivers need. Any thread; runs modprobe. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_KERNEL_MODULES_H
#define COVEY_SERVER_AGENT_SYSTEM_KERNEL_MODULES_H

#include "proto/core/error.h"

/* `list` is a validated, comma-separated list, or NULL. Without `load`, only checks that the modules could be loaded.
 */
int kernel_modules_need(const char *list, bool load, struct error *err);

#endif
