/* What a change of an instance means for its guest: events, the socket, cloud-init. On the leader. */
#ifndef COVEY_SERVER_INSTANCES_GUEST_CHANGES_H
#define COVEY_SERVER_INSTANCES_GUEST_CHANGES_H

#include "server/core/base/settings.h"

/* Sends the container the differences between two expanded configurations: `user.*` keys, then removed, updated and
 * added devices. */
void guest_tell_changes(const char *project, const char *instance, const struct spec *before, const struct spec *after);

/* Adds or removes the guest socket of a running container to match its configuration. A failure is logged, and the next
 * start repairs it. */
void guest_follow_socket(const char *project, const char *instance);

/* guest_id.c: cloud-init's instance ID, and whether a change requires cloud-init to run again. */
#define GUEST_ID_KEY "volatile.cloud-init.instance-id"
void guest_renew_id(struct settings *own, struct arena *arena);
bool guest_begins_anew(const struct spec *before, const struct spec *after);

#endif
