/* Failover addresses on the leader: the listen addresses of forwards and load balancers that have FAILOVER_KEY. The
 * members find the key in the rules that they receive, and elect the holders; see docs/design/failover-addresses.md. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_FAILOVER_ADDRESSES_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_FAILOVER_ADDRESSES_H

#include "server/model/networks/failover_rules.h"
#include "server/services/networks/networks.h"

/* A forward or load balancer that is being created or updated. */
struct failover_listener {
    const char *address; /* canonical */
    const void *config;  /* the message's `config` and `n_config` */
    size_t config_count;
    uint64_t member; /* the only member that has it; 0 for all */
};

/* If the request turns failover on, asks the members whether the address is on their link and free. Blocks for about a
 * second; call it before the transaction. */
int failover_address_probe(const struct caller *caller, const char *project, const char *network,
                           const struct failover_listener *requested, struct arena *arena, struct error *err);
/* Checks a listener with valid keys, in the transaction and before its row is written. */
int failover_address_check(struct sql *sql, const struct stored_network *network, const struct failover_listener *next,
                           struct arena *arena, struct error *err);

/* Asks the members about these addresses at once. Returns why *refused, the first that is not a free address of their
 * link, cannot fail over, as in "is in use on …"; or NULL. Blocks for about a second. */
const char *failover_addresses_find_obstacle(const char *const *addresses, size_t count, size_t *refused,
                                             struct arena *arena);
/* Whether a member has the address in the cluster. A member that is offline answers no probe. In a transaction. */
int failover_address_is_member(struct sql *sql, const char *address, bool *is_member, struct error *err);

struct stored_failover_address {
    const char *address, *network;
    const char *type; /* "forward" or "load-balancer" */
};
/* Lists those of the cluster, ordered by the address's text. In a transaction. */
int failover_addresses_load(struct sql *sql, struct arena *arena, struct stored_failover_address **out, size_t *count,
                            struct error *err);

/* Call after a member has been marked as evacuated. Waits up to 15 s until its addresses and their connections have
 * left it. An address that no other member can take stays. */
void failover_addresses_drain(uint64_t member);

/* ---- failover_status.c ---- */

/* Describes each address that lacks one holder and a standby, or has another fault, in `arena`. Blocks. */
int failover_addresses_list_risks(struct arena *arena, const char ***out, size_t *count, struct error *err);
/* Registers the service NetworkFailoverAddresses, and the leader's periodic check. */
void failover_addresses_bind(void);

#endif
