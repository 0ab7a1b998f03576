/* Links by the names that users know (links.c). Any thread. */
#ifndef COVEY_SERVER_HOST_LINKS_H
#define COVEY_SERVER_HOST_LINKS_H

#include "server/agent/system/specs.h"

int links__set(struct host *host, const Covey__Internal__V1__VolumeNames *names, struct error *err);
/* The root of an instance that has just been made. */
void links__set_root(struct host *host, const InstanceSpec *spec);
#define LINKS_ANY_VOLUME "any"
/* Removes the link of the volume that was at this path; with the name LINKS_ANY_VOLUME, of all that were in its
 * directory. */
void links__tidy(const struct host *host, const char *volume);
/* The files of a custom volume have other owners. */
void links__follow_owner(const char *volume);

void links__tidy_backups(const struct host *host); /* after files of backups have gone */

#endif
