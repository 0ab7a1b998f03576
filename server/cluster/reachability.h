/* Whether the leader can connect to the members that report to it. A member opens its Attach stream itself, so the
 * stream says nothing about the opposite direction, in which Raft and all calls to agents go. An unreachable member
 * stays online: it renews its leases, and nothing fails over. See docs/design/membership.md. */
#ifndef COVEY_SERVER_CLUSTER_REACHABILITY_H
#define COVEY_SERVER_CLUSTER_REACHABILITY_H

#include "server/core/base/daemon.h"

/* These three answer for the leader, and on other members as if all were well. Any thread; they never block. */

/* Connections have failed for several seconds, during which the member has reported. */
bool member_unreachable(uint64_t id);
/* The latest connection has failed, which may still be an accident. */
bool member_missed_probe(uint64_t id);
/* A sentence that names the address and the failure, or NULL unless the member is unreachable. */
char *member_unreachable_text(uint64_t id, struct arena *arena);

/* On the leader's controller thread, once a second: starts the probes that are due. Never blocks. */
void reachability_check(void);
/* On the leader: probes all connected members now. Blocks for a few seconds if one does not answer. */
void reachability_refresh(void);

#endif
