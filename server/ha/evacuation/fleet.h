/* All members and instances as a rebalance sees them: from the database, and measured on their hosts. */
#ifndef COVEY_SERVER_EVACUATION_FLEET_H
#define COVEY_SERVER_EVACUATION_FLEET_H

#include "server/core/base/daemon.h"
#include "server/services/placement/balance.h"

struct fleet {
    struct balance_member *members, *before; /* `before`: as they were when a plan was made */
    size_t member_count;
    struct balance_instance *instances;
    size_t instance_count;
    struct balance_move *moves;
    size_t move_count;
};

/* Measures for a second, then plans. On the leader; may block. Everything lives in the arena. */
int fleet_plan(struct fleet *out, struct arena *arena, struct error *err);
const char *balance_why_text(enum balance_why why);
/* covey.v1.Cluster.GetRebalancePlan */
int get_rebalance_plan(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                       struct error *err, void *ud);

#endif
