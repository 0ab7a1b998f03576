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

/* The Unix time at which a limited rebalance last tried to move an instance. */
#define REBALANCE_LAST_MOVE_KEY "volatile.rebalance.last_move"
enum { LAST_MOVE_UNIT_NS = 1000 * 1000 * 1000 };

struct fleet_limits {
    struct balance_limits balance;
    const char *cooldown; /* an expiry expression, or NULL */
};

/* With `limited`, those of the keys cluster.rebalance.*. */
struct fleet_limits fleet_limits_read(bool limited, struct arena *arena);
/* Measures for a second, then plans. On the leader; may block. Everything lives in the arena. */
int fleet_plan(struct fleet *out, const struct fleet_limits *limits, struct arena *arena, struct error *err);
const char *balance_why_text(enum balance_why why);
/* The same as a message of the API. */
int fleet_show_plan(const struct fleet_limits *limits, struct arena *arena, Covey__V1__RebalancePlan **plan,
                    struct error *err);
Api_Cluster_GetRebalancePlan get_rebalance_plan;

#endif
