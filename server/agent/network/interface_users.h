/* The users of this host's interfaces: networks, OVN's uplinks, and the NICs of running instances. A new use is refused
 * with FAILED_PRECONDITION if it excludes an existing one. Uses that exist already are never compared again, so a
 * conflict that an earlier version accepted stays as it is. A stopped instance uses nothing. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_INTERFACE_USERS_H
#define COVEY_SERVER_AGENT_NETWORK_INTERFACE_USERS_H

#include "networks.h"

enum interface_use {
    INTERFACE_CREATED,         /* by its user: a bridge, a tunnel, or the host's end of a NIC */
    INTERFACE_MOVED,           /* into an instance */
    INTERFACE_BRIDGE_PORT,     /* by bridge.external_interfaces */
    INTERFACE_UPLINK_PORT,     /* of Open vSwitch */
    INTERFACE_STACKED,         /* the parent of a macvlan or ipvlan NIC */
    INTERFACE_CARRIER,         /* it only has to stay on the host, like the parent of a VLAN or of a routed NIC */
    INTERFACE_PHYSICAL_PARENT, /* of a physical network, whether or not that is in use */
    INTERFACE_MACVLAN_PARENT,  /* of a macvlan network, likewise */
    INTERFACE_USE_COUNT,
};

struct interface_claim {
    const char *interface;
    enum interface_use use;
    const char *network; /* the user; NULL for an instance, which errors do not name */
};

struct interface_claims {
    struct arena *arena;
    struct interface_claim *items;
    size_t count;
};
/* Copies the interface's own name, also for an altname, and ignores an empty one. */
void interface_claims_add(struct interface_claims *claims, const char *interface, enum interface_use use,
                          const char *network);
/* How a NIC of this nictype uses its parent. */
enum interface_use interface_use_of_nic(const char *nic_type);

/* Adds the claims of all running instances but the one with the key `except`, which may be NULL. */
typedef void (*interface_nics_fn)(const struct host *host, const char *except, struct interface_claims *out);
void interfaces__register_nics(interface_nics_fn list); /* at startup */

/* Checks the parent of a NIC that the instance `key` is about to get. Takes the lock of the networks. */
int interfaces__check_nic(struct host *host, const char *key, const struct network_nic *at, struct error *err);

/* Checks the interfaces of a network before it is created. Takes the lock of the networks. An interface of another
 * program that has the network's own name passes: as in LXD, that creation fails later, and can be repeated. */
int interfaces__check_new_network(struct host *host, const NetworkSpec *spec, struct arena *arena, struct error *err);

/* These need the lock of the networks. The first checks what `now` uses and the network `replaced`, which need not
 * exist, does not. The second checks the interface or VLAN that the uplink `network` is about to add to Open vSwitch.
 */
struct network;
int interfaces__check_network(struct host *host, const struct network *now, const char *replaced, struct error *err);
int interfaces__check_uplink(const struct host *host, const char *network, const struct network_nic *at,
                             struct error *err);

#endif
