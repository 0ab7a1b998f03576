/* What a change of an instance means for its guest: events, the socket, cloud-init. On the leader. */
#ifndef COVEY_SERVER_INSTANCES_GUEST_CHANGES_H
#define COVEY_SERVER_INSTANCES_GUEST_CHANGES_H

#include "server/core/base/settings.h"

/* Tells the container what changed between two expanded configurations: `user.*` keys, then devices that went, changed and came. */
void guest_tell_changes(const char *project, const char *instance, const struct spec *before, const struct spec *after);

/* After a change: a running container has the socket, or not, as its configuration says now. What fails is logged: the next start does it. */
void guest_follow_socket(const char *project, const char *instance);

/* guest_id.c: the id that cloud-init is told, and whether a change is one after which it must run again. */
#define GUEST_ID_KEY "volatile.cloud-init.instance-id"
void guest_renew_id(struct settings *own, struct arena *arena);
bool guest_begins_anew(const struct spec *before, const struct spec *after);

#endif
