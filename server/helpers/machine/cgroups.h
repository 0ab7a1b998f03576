/* The cgroups of a virtual machine, which hold its supervisor and QEMU. They account for its usage, and keep it out of
 * the daemon's service. Their name is unique, so no other machine ever has the same one. Any thread. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_CGROUPS_H
#define COVEY_SERVER_HELPERS_MACHINE_CGROUPS_H

#include "proto/core/core.h"
#include <jansson.h>

/* Moves this process into new cgroups. Skips the hierarchies that it may not change. */
void machine_cgroups_enter(const char *name);
/* Moves this process to the cgroups of process 1, and removes the machine's. */
void machine_cgroups_leave(void);

/* These implement the operations of struct runtime with the same names. */
char *machine_cgroups_find(int64_t pid, const char *controller, bool *v2);
json_t *machine_cgroups_list(int64_t pid);
bool machine_cgroups_remain(const json_t *cgroups);
void machine_cgroups_remove(const json_t *cgroups);

#endif
