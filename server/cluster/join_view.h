/* The views that a join causes. Each join changes the view four times, and waits for every member only after the one
 * that adds the joiner's row. Any thread. */
#ifndef COVEY_SERVER_CLUSTER_JOIN_VIEW_H
#define COVEY_SERVER_CLUSTER_JOIN_VIEW_H

#include "cluster.h"
#include "covey/v1/event.pb-c.h"

#define JOIN_EVENT_ACTION "cluster-member-added"

/* Whether `change`, a difference to `base`, only adds member certificates, and adds or advances joiners that hold no
 * database. */
bool join_view_is_only_joins(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change);

/* Whether `now` differs from `base` only by joins that are not complete. Both are whole views. */
bool join_view_is_only_pending(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now);

/* Like view_propagate(), but waits only for the members that the joiner calls next: those that hold the database, and
 * the one that forwarded `call`. */
void join_view_propagate(struct daemon *daemon, const struct rpc_call *call);

/* Ends a join. Every live member has `known`, in which the joiner is pending. If only joins have changed the view
 * since, this waits like join_view_propagate() and for the joiner; otherwise it waits for all. */
void join_view_complete(struct daemon *daemon, const struct rpc_call *call, const struct view *known, uint64_t joiner);

/* Whether there are events, and all of them report a new member. */
bool join_view_only_announces(Covey__V1__Event *const *events, size_t count);

#endif
