/* Starts without a leader (docs/design/power.md): what the rest of the daemon calls. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_BOOT_BOOT_H
#define COVEY_SERVER_SERVICES_INSTANCES_BOOT_BOOT_H

#include "server/services/instances/instance.h"

/* At startup: binds the methods, and begins to wait for a leader. */
void boot_bind(void);
/* The `tick` of struct noun. */
void boot_tick(struct daemon *daemon, bool serves);
/* On the leader, before another member gets a copy that could run, and after the write that says so. Returns when the
 * instance's member would no longer start it without a leader. Blocks. */
int boot_withdraw(const struct instance *instance, struct error *err);

#endif
