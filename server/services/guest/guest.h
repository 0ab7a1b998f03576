/* The data behind the guest API. Thread: any. */
#ifndef COVEY_SERVER_GUEST_H
#define COVEY_SERVER_GUEST_H

#include "covey/internal/v1/guest.rpc.h"
#include "server/core/base/settings.h"

/* The handler of FindGuest (find.c). */
Internal_Guests_FindGuest find_guest;
/* Finds the host UID of the container's root user in the text of /proc/PID/uid_map. Returns false if root is not
 * mapped (root_user.c). */
bool guest_root_uid(const char *uid_map, uint32_t *uid);

#endif
