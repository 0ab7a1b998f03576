/* Records liblxc's monitor as a container's supervisor, so that covey-watchdog can find the container. */
#ifndef COVEY_HELPERS_INSTANCE_CONTAINER_MONITOR_H
#define COVEY_HELPERS_INSTANCE_CONTAINER_MONITOR_H

#include "container.h"

/* Call this before the start. The monitor then records itself before it starts the init, or exits if it
 * cannot, so the container never runs without a record. `in` must stay valid. */
void monitor__record_at_start(const json_t *in);
/* Records the monitor of a running container again. Logs a failure. */
void monitor__record(struct lxc_container *c, pid_t init, const json_t *in);

#endif
