/* The load balancers, as the rest of the server reads them. The functions with `sql` run inside the
 * caller's transaction, and find nothing while the schema lacks the table. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_BALANCERS_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_BALANCERS_H

#include "server/model/networks/balancer_rules.h"
#include "server/services/networks/networks.h"

enum { BALANCERS_MAX = 10000 }; /* of the cluster */

struct balancer_list {
    Covey__V1__NetworkLoadBalancer **items; /* ordered by listen address, which is canonical */
    size_t count;
};
/* Loads the load balancers of a network into `arena`. */
int balancers_load(struct sql *sql, int64_t network_id, struct balancer_list *out, struct arena *arena,
                   struct error *err);

void balancers_bind(void);

/* ---- for exposures.c ---- */

/* A change of the load balancer at an address, which need not exist before, and is deleted if the change leaves it
 * without ports and backends. */
struct balancer_edit {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *network; /* the project uses the network */
    const char *address;           /* canonical */
    int (*change)(Covey__V1__NetworkLoadBalancer *balancer, void *ud, struct error *err);
    void *ud;
    const char *event, *network_project; /* set by balancers__edit() */
};
/* Validates and stores the change as the methods of NetworkLoadBalancers do, and appends a note to the write's
 * `result`. */
int balancers__edit(struct sql *sql, struct balancer_edit *edit, struct buf *result, struct error *err);
void balancers__emit_edit(struct rpc_call *call, const struct balancer_edit *edit);
/* After the commit, waits until the members or OVN have applied the edits that `result` notes, and returns the
 * addresses of the deleted load balancers in `arena`. An OVN that is down is an error only with `needs_ovn`. Blocks. */
int balancers__apply_edits(const struct buf *result, bool needs_ovn, char ***deleted, size_t *deleted_count,
                           struct arena *arena, struct error *err);

#endif
