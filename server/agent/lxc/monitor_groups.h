/* Removes the cgroups that liblxc's monitor leaves behind after a failed start. */
#ifndef COVEY_SERVER_AGENT_LXC_MONITOR_GROUPS_H
#define COVEY_SERVER_AGENT_LXC_MONITOR_GROUPS_H

#include <jansson.h>

/* Returns an object whose keys are the existing monitor cgroups for this container name. */
json_t *monitor_groups__find(const char *name);
/* Removes the monitor cgroups for this name that are not in `others`. */
void monitor_groups__remove(const char *name, const json_t *others);

#endif
