/* Tracks the cgroups of a container, so that they can be removed after its monitor was killed. */
#ifndef COVEY_SERVER_AGENT_REGISTRY_OWN_GROUPS_H
#define COVEY_SERVER_AGENT_REGISTRY_OWN_GROUPS_H

#include <jansson.h>
#include <stdint.h>

/* Returns the cgroups of the container with this init process and of its monitor, as an object of path and inode. */
json_t *own_groups__find(int64_t init);
/* Removes those that still exist after the container has stopped. Cgroups that contain processes stay. */
void own_groups__remove(const json_t *groups);

#endif
