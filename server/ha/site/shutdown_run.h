/* One host's part in a shutdown of the whole cluster. */
#ifndef COVEY_SERVER_HA_SITE_SHUTDOWN_RUN_H
#define COVEY_SERVER_HA_SITE_SHUTDOWN_RUN_H

#include "proto/core/core.h"

/* Call first in every stop of the daemon, while it still serves. Returns false at once unless the cluster shuts down.
 * Otherwise it announces the shutdown, stops the instances and updates their replicas, and blocks until the other hosts
 * have done the same. `is_interrupted` ends the waits for them. */
bool site_shutdown_run(bool (*is_interrupted)(void));

/* Refuses the start of an instance once the shutdown has begun. Any thread; never blocks. */
int site_shutdown_check_start(struct error *err);

#endif
