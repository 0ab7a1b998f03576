/* Between join.c and accept.c only: both sides of a join. */
#ifndef COVEY_SERVER_POOLS_JOIN_H
#define COVEY_SERVER_POOLS_JOIN_H

#include "server/cluster/join.h"

extern const struct joining pools_joining;
/* Its two steps on the leader: pools that the joiner has under the same name must fit, the others it makes from what it is told. */
int pools_accept(struct sql *sql, const Covey__Internal__V1__AcceptRequest *request,
                 Covey__Internal__V1__AcceptResponse *out, struct arena *arena, struct error *err);
int pools_complete(struct sql *sql, int64_t member, const Covey__Internal__V1__CompleteRequest *request,
                   struct error *err);

#endif
