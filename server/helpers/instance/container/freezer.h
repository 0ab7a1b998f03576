/* Freezes a container without the delay that liblxc adds with cgroup v1. */
#ifndef COVEY_HELPERS_INSTANCE_FREEZER_H
#define COVEY_HELPERS_INSTANCE_FREEZER_H

struct lxc_container;

/* Like the container's own `freeze`. Blocks until all its processes have stopped. */
bool freezer_freeze(struct lxc_container *container);

#endif
