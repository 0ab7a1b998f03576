/* The views that a join causes. Each join changes the view four times, and only two of these changes must reach every
 * member: the one that adds the joiner's row, and the last one. Any thread. */
#ifndef COVEY_SERVER_CLUSTER_JOIN_VIEW_H
#define COVEY_SERVER_CLUSTER_JOIN_VIEW_H

#include "cluster.h"

/* Whether `change`, a difference to `base`, only adds member certificates, and adds or advances joiners that hold no
 * database. */
bool join_view_is_only_joins(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change);

/* Whether `now` differs from `base` only by joins that are not complete. Both are whole views. */
bool join_view_is_only_pending(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now);

/* Like view_propagate(), but waits only for the members that the joiner calls next: those that hold the database, and
 * the one that forwarded `call`. */
void join_view_propagate(struct daemon *daemon, const struct rpc_call *call);

#endif
