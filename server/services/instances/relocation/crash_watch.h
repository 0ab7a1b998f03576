/* Applies boot.autorestart while a move copies an instance's data. The move holds the instance's lock, so the usual
 * handling of exits (run/halted.h) would wait for the whole copy. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RELOCATION_CRASH_WATCH_H
#define COVEY_SERVER_SERVICES_INSTANCES_RELOCATION_CRASH_WATCH_H

#include "server/services/instances/instance.h"

struct crash_watch;

/* Borrows the instance. *out is NULL without boot.autorestart. The caller must not stop or start the instance until it
 * has stopped the watch. */
int crash_watch_start(const struct instance *instance, struct crash_watch **out, struct error *err);
/* Waits for a start that is under way. The watch may have changed the instance's row. Takes NULL. */
void crash_watch_stop(struct crash_watch *watch);

#endif
