/* Tracks the cgroups of a container, so that the daemon can remove them after a failed start or a killed monitor. */
#ifndef COVEY_SERVER_HELPERS_COMMON_OWN_GROUPS_H
#define COVEY_SERVER_HELPERS_COMMON_OWN_GROUPS_H

#include <jansson.h>
#include <stdint.h>

/* Returns the cgroups of the container with this init process and of its monitor, as an object of path and inode. */
json_t *own_groups__find(int64_t init);
/* The same for the monitor's cgroups that contain this process. */
json_t *own_groups__find_monitor(int64_t pid);
/* Returns the container's top cgroup in a controller's hierarchy, or NULL. Its init process may be in a child of that
 * cgroup. The caller frees the path. *v2 reports the unified hierarchy. */
char *own_groups__directory(int64_t init, const char *controller, bool *v2);
/* The same, but returns init's own cgroup if raw.lxc has given the top one another name. */
char *own_groups__directory_of_any_name(int64_t init, const char *controller);
/* Removes the cgroups that still exist after the container has stopped. Cgroups that contain processes stay. */
void own_groups__remove(const json_t *groups);

#endif
