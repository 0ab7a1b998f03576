/* OVN networks as the database describes them.
 *
 * An OVN network has no part on the members and no rows in networks_nodes. Its name is unique only in its project, so
 * everything outside the database identifies it by its ID. server/services/ovn makes OVN match the rows.
 *
 * Functions with `sql` run inside a transaction, on any member, and their results are in `arena`. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_READ_OVN_NETWORKS_H
#define COVEY_SERVER_SERVICES_NETWORKS_READ_OVN_NETWORKS_H

#include "server/model/networks/ovn_rules.h"
#include "server/services/networks/networks.h"

/* ---- ovn_networks.c ---- */

/* The value of the key `network` for a network without an uplink. */
#define OVN_NO_UPLINK "none"
/* Finds out whether a value of that key means no uplink. A host network of that name takes precedence. */
int ovn_uplink_is_none(struct sql *sql, const char *name, bool *out, struct error *err);

/* A bridge or physical network of the default project. For OVN_NO_UPLINK, it has the ID 0 and no keys. */
struct ovn_uplink {
    int64_t id, type;
    const char *name;
    struct settings config; /* without the members' own keys */
    /* With prefix length: ipv4.address of a bridge, ipv4.gateway of a physical network. The family is 0 if unset. */
    struct subnet gateway[FAMILY_COUNT];
    bool routed; /* ovn.ingress_mode is "routed" instead of "l2proxy" */
};

int ovn_uplink_load(struct sql *sql, const char *name, struct arena *arena, struct ovn_uplink *out, struct error *err);

struct ovn_network {
    int64_t id, project_id;
    const char *name, *project;
    struct settings config; /* read it with network_setting() and network_flag(), which know the defaults */
    struct ovn_uplink uplink;
    const char *hwaddr; /* of both ports of the router */
    /* The router's addresses with their prefix lengths. The family is 0 for one that it lacks. */
    struct subnet internal[FAMILY_COUNT], external[FAMILY_COUNT];
};

/* Loads the networks that have this uplink, in order of their IDs. */
int ovn_networks_on_uplink(struct sql *sql, const char *uplink, struct arena *arena, struct ovn_network **out,
                           size_t *count, struct error *err);
/* Loads an OVN network that must exist: NOT_FOUND `Network not found`. */
int ovn_network_load(struct sql *sql, int64_t id, struct arena *arena, struct ovn_network *out, struct error *err);

/* What the keys of a network make visible on its uplink. The family is 0 for an address that it lacks. */
struct ovn_router {
    int64_t network;
    const char *hwaddr; /* bridge.hwaddr; NULL if the address is derived */
    struct subnet address[FAMILY_COUNT], nat_address[FAMILY_COUNT];
    struct subnet subnet[FAMILY_COUNT]; /* unless it is behind NAT */
};
/* Reads these for all networks of an uplink with one statement, in order of their IDs. */
int ovn_routers_on_uplink(struct sql *sql, const char *uplink, struct arena *arena, struct ovn_router **out,
                          size_t *count, struct error *err);

/* Convert between a NIC's options and the column networks_addresses.options, which keeps those of routes and ACLs. */
const char *ovn_nic_options_write(const struct settings *options, struct arena *arena);
struct settings ovn_nic_options_read(const char *column, struct arena *arena);

/* ---- ovn_config.c ---- */

/* Checks or chooses the uplink of a new or changed network, and keeps the router's
 * addresses. `before` is NULL for a new network. Refuses the keys that only administrators may set. */
int ovn_complete_config(struct sql *sql, const struct caller *caller, int64_t project, const struct settings *before,
                        struct settings *config, struct arena *arena, struct error *err);
/* Stores the default of bridge.mtu in `config` unless the key is set. Asks the members, so it blocks and must not be
 * called in a transaction. */
int ovn_complete_mtu(struct settings *config, struct arena *arena, struct error *err);
/* Parts of network_settle(). They validate an OVN network, or all that have this uplink, against the rest of the
 * database, and give the routers the addresses that they lack. */
int ovn_settle(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err);
int ovn_settle_uplink(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err);
/* Checks that a project's OVN networks conform to its restrictions, which have just been stored. */
int ovn_check_project(struct sql *sql, int64_t project, struct arena *arena, struct error *err);

/* ---- ovn_service.c: these return like a handler ---- */

int ovn_network_create(struct rpc_call *call, const Covey__V1__CreateNetworkRequest *request,
                       const struct settings *config, struct error *err);
int ovn_network_delete(struct rpc_call *call, const Covey__V1__DeleteNetworkRequest *request, struct error *err);
Api_Networks_ReadOvnNetworkState ovn_network_read_state;

#endif
