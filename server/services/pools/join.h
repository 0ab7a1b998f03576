/* The two sides of a join, shared by join.c and accept.c. */
#ifndef COVEY_SERVER_POOLS_JOIN_H
#define COVEY_SERVER_POOLS_JOIN_H

#include "server/cluster/join.h"

extern const struct joining pools_joining;
/* The join's two steps on the leader. A pool that the joining server already has under the same name must be
 * compatible; the server creates the other pools from the response. */
int pools_accept(struct sql *sql, const Covey__Internal__V1__AcceptRequest *request,
                 Covey__Internal__V1__AcceptResponse *out, struct arena *arena, struct error *err);
int pools_complete(struct sql *sql, int64_t member, const Covey__Internal__V1__CompleteRequest *request,
                   struct error *err);

#endif
