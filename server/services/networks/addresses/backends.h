/* Instances as the backends of load balancers, for those who stop instances. See docs/design/load-balancers.md. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_BACKENDS_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_BACKENDS_H

#include "backend_health.h"
#include "server/core/base/daemon.h"

struct drain;

/* Finds the load balancers that have a port which leads to the instance, by its name or its address. Two instances
 * share a load balancer if both lists have its ID. The list is in `arena`. In a transaction. */
int backends_find_balancers(struct sql *sql, int64_t instance, struct arena *arena, int64_t **ids, size_t *count,
                            struct error *err);

/* Counts pairs of a member that responds and a port of a backend. Both are 0 for an instance that is no backend. */
struct backend_service {
    size_t uses; /* the member sends connections to the port */
    size_t gaps; /* it does not */
};
/* On the leader; blocks for a few seconds at most. */
int backends_read_service(int64_t instance, struct backend_service *out, struct error *err);

/* Adds the addresses at which the instance is a backend on an overlay to `drain`, and returns whether it is one on an
 * OVN network. Reads this member's database; a failure is logged. */
bool backends_add_to_drain(const char *project, const char *name, struct drain *drain);

struct address_holder {
    int64_t network;
    const char *address;
    struct arena *arena;
    uint64_t member; /* 0 if no instance has the address */
    const char *project, *name;
    int64_t instance;
    const char *device;
    const char *options; /* of a NIC on OVN, for ovn_nic_options_read() */
};
/* A db_read_fn whose `ud` is a struct address_holder. Finds no instance on a standard bridge. */
int backends_read_holder(struct sql *sql, void *ud, struct error *err);
/* Sets the project and the name in `owner` for the target of a listener in its network, which belongs to
 * `network_project`. The name stays NULL if no instance has the address. A named instance need not exist. */
int backends_find_target(struct sql *sql, const char *network_project, const char *target, struct address_holder *owner,
                         struct error *err);

/* ---- for this directory ---- */

/* A load balancer, and the address at which it reaches the instance. */
struct backend_use {
    struct placed_balancer placed;
    const char *address;
};

struct backend_uses {
    int64_t instance;
    const char *project, *name; /* if `instance` is 0 */
    uint64_t member;
    struct arena *arena;
    struct backend_use *items;
    size_t count;
};
/* Reads the uses from this member's database. If there are any, it also sets the fields that describe the instance. */
int backends__read_uses(struct backend_uses *uses, struct error *err);

#endif
