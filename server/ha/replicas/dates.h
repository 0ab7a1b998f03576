/* Places a new state of an instance's replicas in time. Its order among replicas, shutdowns and stops holds even if the
 * clock jumps. Inside transactions. */
#ifndef COVEY_SERVER_REPLICAS_DATES_H
#define COVEY_SERVER_REPLICAS_DATES_H

#include "server/services/instances/instance.h"

struct replica_date {
    int64_t taken_ns, ahead_ns, rest_mark; /* as in struct replica */
    int64_t shutdown_ns;                   /* the `stopped_ns` of the member's planned shutdown at that time */
    int64_t changed_ns;                    /* the date of the instance's last content change at that time */
};

/* Call this before the instance's volumes are read. */
int replica_date_next(struct sql *sql, const struct instance *instance, struct replica_date *out, struct error *err);
/* In the write that stores the date: ABORTED if it would pass for later than a shutdown or a content change that has
 * come in between. */
int replica_date_check(struct sql *sql, const struct instance *instance, const struct replica_date *date,
                       struct error *err);

#endif
