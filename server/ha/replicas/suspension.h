/* The leader's record of planned shutdowns. A member that shuts down keeps intact data, so its instances fail over only
 * to replicas that were taken after they had stopped. The member states its stage in each request for a lease. The
 * record therefore ends before its next daemon can start one of these instances. */
#ifndef COVEY_SERVER_REPLICAS_SUSPENSION_H
#define COVEY_SERVER_REPLICAS_SUSPENSION_H

#include "covey/internal/v1/replica.rpc.h"
#include "server/services/placement/candidates.h"

struct planned_shutdown {
    bool planned;
    char run[37];       /* the daemon process that has announced it; "" if it is only presumed */
    int64_t stopped_ns; /* 0 while instances may still run */
};

/* These three run inside a transaction. */
int planned_shutdown_load(struct sql *sql, uint64_t member, struct planned_shutdown *out, struct error *err);
/* Whether planned_shutdown_record() would change anything. */
int planned_shutdown_changes(struct sql *sql, const Covey__Internal__V1__RenewLeaseRequest *request,
                             const struct online_members *online, bool *changes, struct error *err);
int planned_shutdown_record(struct sql *sql, const Covey__Internal__V1__RenewLeaseRequest *request,
                            const struct online_members *online, struct error *err);

Internal_Replicas_SendLastChanges send_last_changes;

#endif
