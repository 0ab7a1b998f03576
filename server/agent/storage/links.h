/* Symbolic links that give volumes the names that users know. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_LINKS_H
#define COVEY_SERVER_AGENT_STORAGE_LINKS_H

#include "server/agent/system/specs.h"

int links__set(struct host *host, const Covey__Internal__V1__VolumeNames *names, struct error *err);
/* Links the root of an instance that has just been created. */
void links__set_root(struct host *host, const InstanceSpec *spec);
/* Sets the link `rootfs` in an instance's run-time directory, and creates that directory. */
void links__set_run(const char *run, const char *rootfs);
/* Returns the target of that link, which the caller frees, or NULL if the link or its target is missing. */
char *links__read_run(const char *run);
/* Whether the root volume of the instance with this key has been deleted, or has got another name, as a `-lost` copy
 * does. False if its pool is not available. Only for reports. */
bool links_name_is_stale(const struct host *host, const char *key);
#define LINKS_ANY_VOLUME "any"
/* Removes the link of the volume that was at this path. With the name LINKS_ANY_VOLUME, removes all dangling links for
 * that directory. */
void links__tidy(const struct host *host, const char *volume);
/* Updates the owner of a custom volume's link after the owners of its files have changed. */
void links__follow_owner(const char *volume);

void links__tidy_backups(const struct host *host); /* Removes the links of deleted backups. */

#endif
