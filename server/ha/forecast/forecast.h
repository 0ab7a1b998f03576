/* The state of one forecast. Everything lives in the call's arena. */
#ifndef COVEY_SERVER_FORECAST_H
#define COVEY_SERVER_FORECAST_H

#include "covey/v1/forecast.rpc.h"
#include "server/services/instances/instance.h"
#include "server/services/placement/candidates.h"

struct forecast_member {
    uint64_t id;
    const char *name;
    bool voter;
    bool has_database;      /* it is a voter or a stand-by */
    bool named;             /* the request assumes that it dies */
    bool down;              /* it is offline already, or has just lost its connection to the leader */
    int64_t arriving_bytes; /* the memory of the virtual machines that this forecast has moved to it */
};

struct forecast {
    const Covey__V1__GetFailureForecastRequest *request;
    struct arena *arena;
    struct instance_filter among;    /* the instances to consider */
    struct forecast_member *members; /* without pending ones */
    size_t member_count;
    struct online_members survivors;    /* the members that may receive instances */
    struct placement_assumptions moves; /* the failovers that it has predicted so far */
    bool has_threshold;                 /* cluster.healing_threshold is set */
    bool majority;                      /* more than half of all members survive, as a failover requires */
    Covey__V1__FailureForecast *answer;
};

/* Inside a transaction, once the quorum is known: adds the affected instances to the answer. */
int forecast_instances(struct sql *sql, struct forecast *forecast, struct error *err);

#endif
