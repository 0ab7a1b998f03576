/* An offline member blocks no change of a network, ACL or forward. The leader remembers which members may have missed
 * one, and brings them up to date before they start an instance. Runs on the leader. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_CATCH_UP_H
#define COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_CATCH_UP_H

#include "server/cluster/agents.h"
#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

/* An untyped call of covey.internal.v1.Agent, for the files in tests/lint.old. */
int network_call_agent(uint64_t member, const char *method, const ProtobufCMessage *request, struct arena *arena,
                       struct error *err);
/* If `err` says that the member could not be reached, records that it has missed a change and clears `err`. Returns
 * the resulting status. */
int network_defer_if_unreachable(uint64_t member, struct error *err);

/* Records that a member has missed a change, and synchronizes it in the background when it is reachable. */
void networks_member_missed(uint64_t member);
void networks_all_missed(void);
/* Does that for all members after a write has timed out and was committed later. On the controller's tick. */
void networks_follow_late_commits(void);
/* Bracket a complete synchronization of a member: it is up to date if it has missed nothing in between. */
uint64_t networks_sync_begin(uint64_t member);
void networks_sync_succeeded(uint64_t member, uint64_t begun);

/* Ensures that the member, or OVN, has the current state of the networks to which these devices of an instance in the
 * project attach. Blocks. */
int networks_catch_up(uint64_t member, int64_t project, const struct device_set *devices, struct error *err);

#endif
