/* Takes backends out of the overlays' load balancers on all members, and gives them back. Any member may call these;
 * they need no leader. They block, and skip a member that does not respond within a few seconds. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_DRAIN_H
#define COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_DRAIN_H

#include "covey/internal/v1/backends.pb-c.h"
#include "proto/core/core.h"

enum { BACKEND_CALL_MS = 5000 };

struct drain {
    struct arena arena;
    Covey__Internal__V1__BackendAddresses backends; /* the caller adds to them, in `arena` */
    struct drain_member *members;
    size_t member_count;
    int64_t hold_ms;
    uint64_t term;                       /* a leader sets this if the draining is to end with its leadership */
    bool (*is_needless)(const void *ud); /* optional: ends the wait for open connections */
    const void *ud;
};

/* Both steps cost nothing without backends. */
void drain_init(struct drain *drain);
/* Returns when no member sends new connections to the backends and, if `patient`, when their open connections have
 * ended or drain.timeout has passed. The members give the backends back `hold_ms` later at the latest. */
void drain_begin(struct drain *drain, int64_t hold_ms, bool patient);
/* Each member uses the backends again when they answer. Needs no drain_begin(). */
void drain_release(struct drain *drain);
void drain_clear(struct drain *drain);
/* On a new leader, once the stops that it has resumed have drained their backends again. */
void drains_end_stale(uint64_t term);

#endif
