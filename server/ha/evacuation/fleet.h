/* The members and instances that a rebalance is planned from: database rows, and usage measured on the hosts. */
#ifndef COVEY_SERVER_EVACUATION_FLEET_H
#define COVEY_SERVER_EVACUATION_FLEET_H

#include "covey/v1/cluster.rpc.h"
#include "server/core/base/daemon.h"
#include "server/services/placement/balance.h"

struct fleet {
    struct balance_member *members, *before; /* after and before the planned moves */
    size_t member_count;
    struct balance_instance *instances;
    size_t instance_count;
    struct balance_move *moves;
    size_t move_count;
};

/* Measures for a second, then plans. On the leader; may block. Everything lives in the arena. */
int fleet_plan(struct fleet *out, struct arena *arena, struct error *err);
const char *balance_why_text(enum balance_why why);
Api_Cluster_GetRebalancePlan get_rebalance_plan;

#endif
