/* The guest socket's data. Entry points for the daemon and for whoever changes what a container is told. Thread: any. */
#ifndef COVEY_SERVER_GUEST_H
#define COVEY_SERVER_GUEST_H

#include "server/core/base/settings.h"

/* profile.c: whether guests can see the difference between two states of a profile; and what is to be done after such a change for those that use it. */
bool guest_concerns(const struct spec *before, const struct spec *after);
struct rpc_call;
void guest_profile_changed(struct rpc_call *call, int64_t profile, const struct spec *former);

/* find.c; for service.c and tests */
int find_guest(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response, struct error *err,
               void *ud);
/* root_user.c: the user that is root inside, by the text of /proc/PID/uid_map; false: nobody is. */
bool guest_root_uid(const char *uid_map, uint32_t *uid);

#endif
