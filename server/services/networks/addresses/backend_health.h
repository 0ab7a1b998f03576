/* The health of the backends of load balancers, as the members or OVN report it and as ACLs limit it. On the
 * leader. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_BACKEND_HEALTH_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_BACKEND_HEALTH_H

#include "server/model/networks/acl_passage.h"
#include "server/model/networks/balancer_rules.h"
#include "server/services/networks/networks.h"

/* A load balancer with its network, and with addresses instead of the names of instances. */
struct placed_balancer {
    int64_t id, network_id;
    const char *network, *listen;
    bool is_ovn, checks_health;
    const Covey__V1__NetworkLoadBalancer *balancer;
    struct balancer_endpoints endpoints; /* those that are probed */
    struct acl_passage *passages;        /* one for each endpoint; NULL before placed_balancer_read_acls() */
};
/* Reads a row that begins with these columns, of networks_load_balancers `b` and networks `n`, into `arena`. */
#define PLACED_BALANCER_COLUMNS "b.id, n.id, n.name, n.type, b.listen_address, b.content"
enum { PLACED_BALANCER_COLUMN_COUNT = 6 };
int placed_balancer_read(struct sql_stmt *row, struct placed_balancer *out, struct arena *arena, struct error *err);
/* Probes can bypass the ACLs of a network and of a NIC. This finds what they mean for clients. */
int placed_balancer_read_acls(struct sql *sql, struct placed_balancer *placed, struct arena *arena, struct error *err);
/* Does both for the load balancer at an address. *out has no endpoints if there is none. */
int placed_balancer_load(struct sql *sql, int64_t network, const char *address, struct placed_balancer *out,
                         struct arena *arena, struct error *err);

/* Starts as zeros. */
struct backend_survey {
    json_t *overlays; /* for each endpoint and status, the names of the members that have reported it */
    json_t *ovn;      /* from ovn_read_monitors() */
};
/* Asks the members about all overlays. Those that do not respond are left out. Blocks. */
void backend_survey_overlays(struct backend_survey *survey);
/* Asks the members or OVN about one load balancer. Blocks. */
int backend_survey_one(struct backend_survey *survey, const struct placed_balancer *placed, struct error *err);
void backend_survey_clear(struct backend_survey *survey);

struct endpoint_health {
    const char *status;      /* as in NetworkLoadBalancerPortHealth */
    const char *reason;      /* likewise; static, or NULL */
    size_t uses, gaps;       /* the members that send connections to it, and those that do not; OVN counts as one */
    char **unreachable_from; /* in the arena; only for the status "degraded" */
    size_t unreachable_count;
};
/* Every report of a port's health comes from here. `endpoint` is an element of placed->endpoints. */
struct endpoint_health backend_survey_health(const struct backend_survey *survey, const struct placed_balancer *placed,
                                             const struct balancer_endpoint *endpoint, struct arena *arena);

/* The response of GetNetworkLoadBalancerState, in `arena`. Blocks. */
int backend_health_describe(const struct placed_balancer *placed, Covey__V1__NetworkLoadBalancerState **out,
                            struct arena *arena, struct error *err);

/* backend_faults.c: registers the job that reports the backends and targets which do not work. */
void backend_faults_bind(void);

#endif
