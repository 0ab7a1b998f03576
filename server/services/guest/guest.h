/* The data behind the guest API. Thread: any. */
#ifndef COVEY_SERVER_GUEST_H
#define COVEY_SERVER_GUEST_H

#include "covey/internal/v1/guest.rpc.h"
#include "server/core/base/settings.h"

/* guest_concerns() says whether hosts or guests can see a change of a profile. Such a change reaches the profile's
 * instances through guest_profile_stored() in its transaction, and guest_profile_changed() after the commit
 * (profile.c). That one fails if a host has refused the stored change; `former` is NULL for a repeated call. */
bool guest_concerns(const struct spec *before, const struct spec *after);
int guest_profile_stored(struct sql *sql, int64_t profile, const struct spec *former, struct error *err);
int guest_profile_changed(struct rpc_call *call, int64_t profile, const struct spec *former, struct error *err);

/* The handler of FindGuest (find.c). */
Internal_Guests_FindGuest find_guest;
/* Finds the host UID of the container's root user in the text of /proc/PID/uid_map. Returns false if root is not
 * mapped (root_user.c). */
bool guest_root_uid(const char *uid_map, uint32_t *uid);

#endif
