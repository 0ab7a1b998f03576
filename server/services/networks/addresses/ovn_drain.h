/* Takes instances out of the load balancers of OVN networks, and gives them back when they listen again. The leader
 * does the work; see docs/design/load-balancers.md. These block, and only log what fails, so OVN prevents no stop. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_OVN_DRAIN_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_OVN_DRAIN_H

#include "covey/internal/v1/backends.pb-c.h"
#include "proto/core/core.h"

struct ovn_drain {
    struct arena *arena;
    Covey__Internal__V1__DrainInstancesRequest request;
    bool failed;
    bool (*is_needless)(const void *ud); /* optional: ends the wait for open connections */
    const void *ud;
};

/* The steps are those of delivery/drain.h, and cost nothing without instances. Any member may call them. */
void ovn_drain_init(struct ovn_drain *drain, struct arena *arena);
/* Borrows the texts. */
void ovn_drain_add(struct ovn_drain *drain, const char *project, const char *name);
void ovn_drain_begin(struct ovn_drain *drain, int64_t hold_ms, bool patient);
void ovn_drain_release(struct ovn_drain *drain);

/* Registers the service OvnBackends. */
void ovn_drain_bind(void);

#endif
