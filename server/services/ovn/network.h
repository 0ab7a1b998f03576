/* An OVN network as the cluster database describes it, and the northbound rows that follow from it. */
#ifndef COVEY_SERVER_SERVICES_OVN_NETWORK_H
#define COVEY_SERVER_SERVICES_OVN_NETWORK_H

#include "rows.h"
#include "server/core/base/settings.h"
#include "server/model/networks/ovn_names.h"
#include "server/model/networks/ovn_rules.h"
#include "server/model/sql_values.h"

/* Addresses that are missing have the family 0. */
struct logical_port {
    int64_t id; /* the row of networks_addresses */
    const char *instance, *hwaddr;
    struct subnet addresses[FAMILY_COUNT];
    bool disabled[FAMILY_COUNT]; /* its address is "none" */
    struct settings options;     /* routes and ACLs */
};

struct ovn_acl {
    int64_t id;
    const char *name;
    const char *content; /* NULL unless a NIC uses the ACL and the scope is the whole network */
};

/* A forward or a load balancer. */
struct ovn_listener {
    const char *address, *content;
    bool is_balancer;
};

struct ovn_gateway {
    uint64_t member;
    const char *chassis;
    bool preferred; /* neither evacuated nor missing an uplink */
};

struct ovn_peer {
    const char *name;
    const struct logical_network *target; /* has only its configuration and the ports with routes */
};

struct logical_network {
    struct arena *arena;
    const char *cluster, *name;
    int64_t id, project, uplink; /* `uplink` is 0 with network=none */
    struct settings config, uplink_config;

    /* Derived by logical_network_complete(). */
    char prefix[OVN_NAME_BYTES];
    const char *hwaddr;
    struct subnet inner[FAMILY_COUNT];    /* the router's address, with the network's prefix length */
    struct subnet outer[FAMILY_COUNT];    /* the router's address, with the uplink's prefix length */
    struct subnet next_hop[FAMILY_COUNT]; /* the uplink's gateway */

    struct logical_port *ports;
    struct ovn_acl *acls; /* all of the project, sorted by name */
    struct ovn_listener *listeners;
    struct ovn_gateway *gateways;
    struct ovn_peer *peers;
    size_t port_count, acl_count, listener_count, gateway_count, peer_count;

    const json_t *withdrawn; /* from ovn_withdrawn_addresses(), or NULL */
};

/* ---- network.c: pure; results are in the network's arena ---- */

void logical_network_complete(struct logical_network *network);
/* A key of the configuration, or its default, or NULL. */
const char *ovn_setting(const struct settings *config, const char *key);
bool ovn_is_true(const char *value);
size_t ovn_family_of(const struct subnet *address);
const char *ovn_address_text(const struct logical_network *network, const struct subnet *address);
/* In CIDR notation, without host bits. */
const char *ovn_subnet_text(const struct logical_network *network, const struct subnet *subnet);
const char *ovn_port_name(const struct logical_network *network, const struct logical_port *port);
/* The subnets of one of the two options of routes; none if the port has no address to route them to. */
struct subnet *ovn_port_routes(const struct logical_network *network, const struct logical_port *port, size_t family,
                               const char *option, size_t *count);
/* The network's subnet and the routes of its ports, as the keys of a new JSON object. Any subnet may be an internal
 * route, so those are left out if `viewer` is in another project: they could divert its traffic. */
json_t *logical_network_subnets(const struct logical_network *network, const struct logical_network *viewer,
                                size_t family);
/* A new OVSDB set of the keys of `take_object`. */
json_t *ovn_set_of_keys(json_t *take_object);
struct ovn_acl *ovn_find_acl(const struct logical_network *network, const char *name);
/* The addresses of the DNS servers that instances are told, separated by commas; "" if there are none. */
const char *ovn_dns_servers(const struct logical_network *network, size_t family);

/* ---- load.c: in a transaction ---- */

/* Loads what the scope needs. Leaves out->id 0 if the network does not exist. Sets *too_narrow if other rows of the
 * network depend on its NICs. */
int logical_network_load(struct sql *sql, const struct ovn_scope *scope, struct arena *arena,
                         struct logical_network *out, bool *too_narrow, struct error *err);
/* The column nodes_ovn.state: whether the member has connected the uplinks in use. */
enum chassis_state { CHASSIS_IDLE = 0, CHASSIS_CONNECTED = 1, CHASSIS_FAILED = 2 };
/* The chassis that may be gateways, by member. */
int ovn_gateways_load(struct sql *sql, struct arena *arena, struct ovn_gateway **out, size_t *count, struct error *err);
/* Whether OVN networks exist, and whether OVN or a host may have anything of this cluster. */
struct ovn_usage {
    bool has_networks, recorded;
    char cluster[37];
};
int ovn_usage_load(struct sql *sql, struct ovn_usage *out, struct error *err);
/* A condition on the table `nodes`. Role 2 is ovn-chassis; while no member has it, all are candidates. */
#define OVN_IS_CANDIDATE                                                                                               \
    "(nodes.id IN (SELECT node_id FROM nodes_roles WHERE role = " SQL_ROLE_OVN_CHASSIS ")"                             \
    " OR NOT EXISTS (SELECT 1 FROM nodes_roles WHERE role = " SQL_ROLE_OVN_CHASSIS "))"

/* ---- the wanted rows: pure ---- */

/* Keys of rows to which several files refer. */
#define OVN_KEY_ROUTER "router"
#define OVN_KEY_INNER "inner"
#define OVN_KEY_PEER "peer" /* followed by the ID of the other network */

/* topology.c: routers, switches, NAT, DHCP, gateways and peers. */
void ovn_want_topology(const struct logical_network *network, struct ovn_rows *rows);
void ovn_want_route(const struct logical_network *network, struct ovn_rows *rows, const char *prefix,
                    const struct subnet *next_hop, const char *router_port);
/* Translates the sources in `prefix` to the network's outside address. It must have one of this family. */
void ovn_want_snat(const struct logical_network *network, struct ovn_rows *rows, size_t family, const char *prefix);
/* The key of the DHCP options; NULL if the network has no DHCP for this family. */
const char *ovn_dhcp_key(const struct logical_network *network, size_t family);
/* ports.c: the rows of NICs, and their membership in port groups. */
int ovn_want_ports(const struct logical_network *network, struct ovn_rows *rows, struct error *err);
/* acls.c: the standing ACLs, and the port groups with their rules. */
int ovn_want_acls(const struct logical_network *network, struct ovn_rows *rows, struct error *err);
/* Lets the answers to health checks pass every ACL. */
void ovn_want_probe_acl(const struct logical_network *network, struct ovn_rows *rows, size_t family);
void ovn_want_memberships(const struct logical_network *network, const struct logical_port *port, const char *port_key,
                          struct ovn_rows *rows);
/* balancers.c: forwards and load balancers. */
int ovn_want_balancers(const struct logical_network *network, struct ovn_rows *rows, struct error *err);

#endif
