/* See instance_ports.h. Runs on the leader. */
#include "instance_ports.h"

#include "assigned_addresses.h"
#include "backends.h"
#include "bridge_nics.h"
#include "port_health.h"
#include "server/agent/network/ip_addresses.h"
#include "server/core/base/project.h"
#include "server/model/devices/proxy_rules.h"
#include "server/model/networks/exposure_rules.h"
#include "server/services/networks/delivery/rules.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

typedef Covey__V1__InstancePort InstancePort;

enum { LEASES_TIMEOUT_MS = 2000 }; /* a silent member must not hold up `covey list` for long */

/* A port of a forward on a bridge. Each member has a bridge of its own, so the target can be one instance on each. */
struct bridge_port {
    InstancePort port;
    const char *target; /* canonical */
    uint64_t member;    /* the only one that has the forward, or 0 */
};

/* An address that a NIC has without a lease. */
struct known_address {
    const char *address; /* canonical */
    const struct bridge_nic *nic;
};

struct bridge {
    struct stored_network stored;
    struct bridge_nics nics;
    struct known_address *known; /* ordered by address */
    size_t known_count;
    struct phased_task *members;
    size_t member_count;
    struct bridge_port *open; /* those whose target is no known address */
    size_t open_count;
};

struct listing {
    struct arena *arena;
    const struct caller *caller;    /* NULL sees all projects */
    const char *project, *instance; /* NULL matches all */
    InstancePort **ports;
    size_t count;
    struct bridge *bridges;
    size_t bridge_count;
    bool asks_health;
    struct port_inquiry inquiry;
};

static bool selects(const struct listing *listing, const char *project, const char *instance)
{
    return (listing->caller == NULL || rpc_sees(listing->caller, project)) &&
           (listing->project == NULL || str_eq(listing->project, project)) &&
           (listing->instance == NULL || str_eq(listing->instance, instance));
}

/* Keeps the texts, which must be in the arena. */
static void add_port(struct listing *listing, const InstancePort *port, const char *project, const char *instance,
                     const char *location)
{
    if (!selects(listing, project, instance)) {
        return;
    }
    InstancePort *copy = arena_memdup(listing->arena, port, sizeof *port);
    copy->project = (char *)project;
    copy->instance = (char *)instance;
    copy->location = (char *)(daemon_clustered(the_daemon) ? location : "");
    copy->id = arena_printf(listing->arena, "%s %5s %s %s %s %s%s", port->listen_address, port->listen_port,
                            port->protocol, port->type, port->network, port->device, port->backend);
    listing->ports = arena_grow(listing->arena, listing->ports, listing->count, sizeof(void *));
    listing->ports[listing->count++] = copy;
}

static int compare_ports(const void *a, const void *b)
{
    const InstancePort *one = *(InstancePort *const *)a, *other = *(InstancePort *const *)b;
    int order = strcmp(one->project, other->project);
    if (order == 0) {
        order = strcmp(one->instance, other->instance);
    }
    return order != 0 ? order : strcmp(one->id, other->id);
}

/* An instance can have the target of a forward on two NICs, or in two leases. */
static void sort_and_drop_repeated(struct listing *listing)
{
    const size_t count = listing->count;
    if (count == 0) {
        return;
    }
    qsort(listing->ports, count, sizeof(void *), compare_ports);
    listing->count = 1;
    for (size_t i = 1; i < count; i++) {
        if (compare_ports(&listing->ports[i], &listing->ports[listing->count - 1]) != 0) {
            listing->ports[listing->count++] = listing->ports[i];
        }
    }
}

static char *copy_column(const struct listing *listing, struct sql_stmt *row, int column)
{
    return arena_strdup(listing->arena, sql_text(row, column));
}

/* ---- proxy devices ---- */

#define OPTION(kind, key)                                                                                              \
    "(SELECT value FROM " kind "s_devices_config WHERE " kind "_device_id = d.id AND key = '" key "')"
#define PROXY_COLUMNS(kind)                                                                                            \
    "p.name, i.name, n.name, d.name, c.value, " OPTION(kind, "connect") ", " OPTION(kind, "nat") ", p.id, i.id, n.id"
#define JOIN_OWNERS " JOIN projects AS p ON p.id = i.project_id JOIN nodes AS n ON n.id = i.node_id"
#define IS_SELECTED_PROXY(kind)                                                                                        \
    " c.key = 'listen' AND (?1 IS NULL OR p.name = ?1) AND (?2 IS NULL OR i.name = ?2)"                                \
    " AND coalesce(" OPTION(kind, "bind") ", 'host') = 'host'"

/* Both begin with the index of the devices' options, so they read nothing in a cluster without proxies. */
static const char *const proxy_queries[] = {
    "SELECT '', " PROXY_COLUMNS("instance") " FROM instances_devices_config AS c"
                                            " CROSS JOIN instances_devices AS d ON d.id = c.instance_device_id"
                                            " CROSS JOIN instances AS i ON i.id = d.instance_id" JOIN_OWNERS
                                            " WHERE" IS_SELECTED_PROXY("instance"),
    /* The device of a profile is replaced by one of the same name in a later profile, or in the instance. */
    "SELECT (SELECT name FROM profiles WHERE id = d.profile_id), " PROXY_COLUMNS(
        "profile") " FROM profiles_devices_config AS c CROSS JOIN profiles_devices AS d ON d.id = c.profile_device_id"
                   " CROSS JOIN instances_profiles AS u ON u.profile_id = d.profile_id"
                   " CROSS JOIN instances AS i ON i.id = u.instance_id" JOIN_OWNERS
                   " WHERE NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = i.id AND name = d.name)"
                   " AND NOT EXISTS (SELECT 1 FROM instances_profiles AS later JOIN profiles_devices AS e USING "
                   "(profile_id)"
                   " WHERE later.instance_id = i.id AND later.apply_order > u.apply_order AND e.name = d.name)"
                   " AND" IS_SELECTED_PROXY("profile"),
};

/* A proxy that listens on a Unix socket opens no port, and one with an invalid address cannot start. */
static bool read_proxy(const struct listing *listing, struct sql_stmt *row, struct host_proxy *out)
{
    enum { PROFILE, PROJECT, INSTANCE, MEMBER, DEVICE, LISTEN, CONNECT, NAT, PROJECT_ID, INSTANCE_ID, MEMBER_ID };
    *out = (struct host_proxy){.profile = copy_column(listing, row, PROFILE),
                               .project = copy_column(listing, row, PROJECT),
                               .instance = copy_column(listing, row, INSTANCE),
                               .member_name = copy_column(listing, row, MEMBER),
                               .device = copy_column(listing, row, DEVICE),
                               .project_id = sql_int(row, PROJECT_ID),
                               .instance_id = sql_int(row, INSTANCE_ID),
                               .member = (uint64_t)sql_int(row, MEMBER_ID)};
    bool nat = false;
    out->nat = !str_empty(sql_text(row, NAT)) && parse_bool(sql_text(row, NAT), &nat) == 0 && nat;
    return proxy_address_parse(copy_column(listing, row, LISTEN), &out->listen, ERROR_IGNORED) == STATUS_OK &&
           proxy_address_parse(copy_column(listing, row, CONNECT), &out->connect, ERROR_IGNORED) == STATUS_OK &&
           out->listen.protocol != PROXY_UNIX;
}

static int select_proxies(struct sql *sql, const struct listing *listing, struct host_proxy **out, size_t *count,
                          struct error *err)
{
    *out = NULL;
    *count = 0;
    for (size_t i = 0; i < countof(proxy_queries); i++) {
        struct sql_stmt *rows = sql_query(sql, proxy_queries[i], "ss", listing->project, listing->instance);
        while (sql_next(rows)) {
            struct host_proxy proxy;
            if (read_proxy(listing, rows, &proxy)) {
                *out = arena_grow(listing->arena, *out, *count, sizeof proxy);
                (*out)[(*count)++] = proxy;
            }
        }
        if (sql_done(rows, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int host_proxies_read(struct sql *sql, struct arena *arena, struct host_proxy **out, size_t *count, struct error *err)
{
    return select_proxies(sql, &(struct listing){.arena = arena}, out, count, err);
}

static void add_proxy(struct listing *listing, const struct host_proxy *proxy)
{
    InstancePort port = COVEY__V1__INSTANCE_PORT__INIT;
    port.type = (char *)"proxy";
    port.listen_address = (char *)proxy->listen.host;
    port.protocol = (char *)(proxy->listen.protocol == PROXY_UDP ? "udp" : "tcp");
    port.listen_port = (char *)proxy->listen.ports;
    port.target_port = (char *)proxy->connect.ports;
    port.target_socket = (char *)proxy->connect.path;
    port.device = (char *)proxy->device;
    port.profile = (char *)proxy->profile;
    add_port(listing, &port, proxy->project, proxy->instance, proxy->member_name);
}

static int read_proxies(struct sql *sql, struct listing *listing, struct error *err)
{
    struct host_proxy *proxies = NULL;
    size_t count = 0;
    if (select_proxies(sql, listing, &proxies, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        add_proxy(listing, &proxies[i]);
    }
    return STATUS_OK;
}

int instance_ports_read_proxies(struct sql *sql, struct arena *arena, InstancePort ***out, size_t *count,
                                struct error *err)
{
    struct listing listing = {.arena = arena};
    if (read_proxies(sql, &listing, err) != STATUS_OK) {
        return (int)err->code;
    }
    sort_and_drop_repeated(&listing);
    *out = listing.ports;
    *count = listing.count;
    return STATUS_OK;
}

/* ---- targets on bridges ---- */

static const char *member_name(const struct bridge *bridge, uint64_t member)
{
    for (size_t i = 0; i < bridge->member_count; i++) {
        if (bridge->members[i].member == member) {
            return bridge->members[i].name;
        }
    }
    return "";
}

static bool may_lead_to(const struct bridge_port *port, const struct bridge_nic *nic)
{
    return port->member == 0 || port->member == nic->member;
}

static void add_bridge_port(struct listing *listing, const struct bridge *bridge, const struct bridge_port *port,
                            const struct bridge_nic *nic)
{
    if (may_lead_to(port, nic)) {
        add_port(listing, &port->port, nic->project, nic->instance, member_name(bridge, nic->member));
    }
}

static void add_known(struct bridge *bridge, const struct bridge_nic *nic, const char *address, struct arena *arena)
{
    if (!str_empty(address)) {
        bridge->known = arena_grow(arena, bridge->known, bridge->known_count, sizeof *bridge->known);
        bridge->known[bridge->known_count++] = (struct known_address){listen_address_canonical(address, arena), nic};
    }
}

static int compare_known(const void *a, const void *b)
{
    return strcmp(((const struct known_address *)a)->address, ((const struct known_address *)b)->address);
}

/* These are the fixed addresses, and those that NICs derive from their MAC addresses. */
static void collect_known(struct bridge *bridge, struct arena *arena)
{
    const char *gateway = settings_get(&bridge->stored.config, "ipv6.address");
    struct subnet subnet;
    const bool derives = gateway != NULL && subnet_parse(gateway, &subnet) == 0 && subnet.prefix <= EUI64_PREFIX_MAX &&
                         !network_flag(&bridge->stored.config, "ipv6.dhcp.stateful");
    for (size_t i = 0; i < bridge->nics.count; i++) {
        const struct bridge_nic *nic = &bridge->nics.items[i];
        add_known(bridge, nic, nic->fixed[0], arena);
        add_known(bridge, nic, nic->fixed[1], arena);
        if (derives && !str_empty(nic->hwaddr)) {
            char *derived = arena_alloc(arena, SUBNET_TEXT_MAX);
            ipv6_from_hwaddr(&subnet, nic->hwaddr, derived);
            add_known(bridge, nic, derived, arena);
        }
    }
    if (bridge->known_count > 0) {
        qsort(bridge->known, bridge->known_count, sizeof *bridge->known, compare_known);
    }
}

/* Copies of an instance have the same fixed address. Returns the count if no NIC has the address. */
static size_t find_first_known(const struct bridge *bridge, const char *address)
{
    const struct known_address wanted = {.address = address};
    const struct known_address *found =
        bridge->known_count > 0 ? bsearch(&wanted, bridge->known, bridge->known_count, sizeof wanted, compare_known)
                                : NULL;
    if (found == NULL) {
        return bridge->known_count;
    }
    while (found > bridge->known && str_eq(found[-1].address, address)) {
        found--;
    }
    return (size_t)(found - bridge->known);
}

static void lead_on_bridge(struct listing *listing, struct bridge *bridge, const struct bridge_port *port)
{
    bool found = false;
    for (size_t i = find_first_known(bridge, port->target);
         i < bridge->known_count && str_eq(bridge->known[i].address, port->target); i++) {
        add_bridge_port(listing, bridge, port, bridge->known[i].nic);
        found = found || may_lead_to(port, bridge->known[i].nic);
    }
    if (!found) {
        bridge->open = arena_grow(listing->arena, bridge->open, bridge->open_count, sizeof *port);
        bridge->open[bridge->open_count++] = *port;
    }
}

/* A lease of DHCPv6 has no MAC address. A lease outlasts the move of its instance to another member. */
static const struct bridge_nic *find_lessee(const struct bridge *bridge, const struct member_lease *one)
{
    const struct bridge_nic *nic = bridge_nics_find(&bridge->nics, one->lease->hwaddr);
    for (size_t i = 0; str_empty(one->lease->hwaddr) && nic == NULL && i < bridge->nics.count; i++) {
        const struct bridge_nic *other = &bridge->nics.items[i];
        if (other->member == one->member && strcasecmp(other->instance, one->lease->hostname) == 0) {
            nic = other;
        }
    }
    return nic != NULL && nic->member == one->member ? nic : NULL;
}

static bool has_selected_nic(const struct listing *listing, const struct bridge *bridge, uint64_t member)
{
    for (size_t i = 0; i < bridge->nics.count; i++) {
        const struct bridge_nic *nic = &bridge->nics.items[i];
        if (nic->member == member && selects(listing, nic->project, nic->instance)) {
            return true;
        }
    }
    return false;
}

static void add_leased(struct lease_survey *survey, struct listing *listing, const struct bridge *bridge)
{
    struct phased_task *asked = arena_alloc(listing->arena, (bridge->member_count + 1) * sizeof *asked);
    struct member_lease *leases = NULL;
    size_t asked_count = 0;
    for (size_t i = 0; i < bridge->member_count; i++) {
        if (has_selected_nic(listing, bridge, bridge->members[i].member)) {
            asked[asked_count++] = bridge->members[i];
        }
    }
    const size_t count = lease_survey_ask(survey, asked, asked_count, &leases);
    for (size_t i = 0; i < count; i++) {
        const struct bridge_nic *nic = find_lessee(bridge, &leases[i]);
        const char *address = listen_address_canonical(leases[i].lease->address, listing->arena);
        for (size_t k = 0; nic != NULL && k < bridge->open_count; k++) {
            if (str_eq(bridge->open[k].target, address)) {
                add_bridge_port(listing, bridge, &bridge->open[k], nic);
            }
        }
    }
}

/* ---- forwards and load balancers ---- */

struct listener {
    const struct stored_network *network;
    struct bridge *bridge; /* NULL if the database has the network's addresses */
    uint64_t member;       /* the only one that has it, or 0 */
    const char *location;
    const Covey__V1__NetworkLoadBalancer *balancer; /* NULL for a forward */
};

static int lead_to(struct sql *sql, struct listing *listing, const struct listener *listener, InstancePort *port,
                   const char *target, struct error *err)
{
    struct address_holder owner = {.network = listener->network->row.id, .arena = listing->arena};
    int64_t id = 0;
    port->network = (char *)listener->network->row.name;
    if (listener->bridge != NULL) {
        const struct bridge_port one = {*port, listen_address_canonical(target, listing->arena), listener->member};
        lead_on_bridge(listing, listener->bridge, &one);
        return STATUS_OK;
    }
    if (backends_find_target(sql, listener->network->project, target, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (owner.name == NULL || !selects(listing, owner.project, owner.name)) {
        return STATUS_OK;
    }
    /* A name stays in its listener when the instance is deleted or leaves the network. */
    if (sql_get_int(sql, &id, err,
                    "SELECT coalesce(max(i.id), 0) FROM projects AS p JOIN instances AS i ON i.project_id = p.id"
                    " JOIN networks_addresses AS a ON a.instance_id = i.id"
                    " WHERE p.name = ?1 AND i.name = ?2 AND +a.network_id = ?3",
                    "ssi", owner.project, owner.name, owner.network) != STATUS_OK) {
        return (int)err->code;
    }
    struct listener_view view;
    if (listener_view_load(sql, listing->caller, owner.project, listener->network, &view, listing->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (listener->balancer != NULL && listing->asks_health) {
        const struct asked_port asked = {owner.network, port->listen_address, port->protocol, port->listen_port,
                                         port->backend};
        port->health = port_inquiry_add(&listing->inquiry, asked, listing->arena);
    }
    if (listener->balancer != NULL && listener_view_form(&view, port->listen_address) != TARGETS_NAMED) {
        port->backend = exposure_show_backend(listener->balancer, port->backend, owner.name, listing->arena);
    }
    if (id != 0) {
        add_port(listing, port, owner.project, owner.name, listener->location);
    }
    return STATUS_OK;
}

static int add_forward(struct sql *sql, struct listing *listing, const struct listener *listener, const char *address,
                       const char *content, struct error *err)
{
    const Covey__V1__NetworkForward *forward = forward_read(address, content, listing->arena, err);
    InstancePort port = COVEY__V1__INSTANCE_PORT__INIT;
    if (forward == NULL) {
        return (int)err->code;
    }
    port.type = (char *)"forward";
    port.listen_address = (char *)address;
    if (forward_default_target(forward) != NULL &&
        lead_to(sql, listing, listener, &port, forward_default_target(forward), err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < forward->n_ports; i++) {
        const Covey__V1__NetworkForwardPort *one = forward->ports[i];
        port.protocol = one->protocol;
        port.listen_port = one->listen_port;
        port.target_port = str_empty(one->target_port) ? one->listen_port : one->target_port;
        if (lead_to(sql, listing, listener, &port, one->target_address, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int add_balancer(struct sql *sql, struct listing *listing, const struct listener *listener, const char *address,
                        const char *content, struct error *err)
{
    const Covey__V1__NetworkLoadBalancer *balancer =
        balancer_read(address, content, TARGETS_NAMED, listing->arena, err);
    InstancePort port = COVEY__V1__INSTANCE_PORT__INIT;
    if (balancer == NULL) {
        return (int)err->code;
    }
    struct listener shown = *listener;
    shown.balancer = balancer;
    port.type = (char *)"load-balancer";
    port.listen_address = (char *)address;
    for (size_t i = 0; i < balancer->n_ports; i++) {
        for (size_t k = 0; k < balancer->n_backends; k++) {
            const Covey__V1__NetworkLoadBalancerBackend *backend = balancer->backends[k];
            if (!exposure_port_uses(balancer->ports[i], backend->name)) {
                continue;
            }
            const Covey__V1__Exposure *one = exposure_describe(balancer, balancer->ports[i], backend, listing->arena);
            port.protocol = one->protocol;
            port.listen_port = one->listen_port;
            port.target_port = one->target_port;
            port.backend = one->backend;
            if (lead_to(sql, listing, &shown, &port, backend->target_address, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

static int read_bridge(struct sql *sql, struct listing *listing, const struct stored_network *network,
                       struct bridge **out, struct error *err)
{
    listing->bridges = arena_grow(listing->arena, listing->bridges, listing->bridge_count, sizeof **out);
    struct bridge *bridge = *out = &listing->bridges[listing->bridge_count++];
    *bridge = (struct bridge){.stored = *network};
    if (bridge_nics_read(sql, network, listing->caller, listing->project, &bridge->nics, listing->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    collect_known(bridge, listing->arena);
    return phased_tasks_load(sql, &network_kind, &network->row, PHASED_CREATED, &bridge->members, &bridge->member_count,
                             listing->arena, err);
}

static int read_network(struct sql *sql, struct listing *listing, int64_t id, struct error *err)
{
    struct stored_network network;
    struct listener listener = {.network = &network};
    if (network_load_id(sql, id, &network, listing->arena, err) != STATUS_OK ||
        (!network.driver->spans_cluster && read_bridge(sql, listing, &network, &listener.bridge, err) != STATUS_OK)) {
        return (int)err->code;
    }
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT 0, listen_address, content, coalesce(n.id, 0), coalesce(n.name, '') FROM networks_forwards"
                  " LEFT JOIN nodes AS n ON n.id = node_id WHERE network_id = ?1 UNION ALL"
                  " SELECT 1, listen_address, content, 0, '' FROM networks_load_balancers WHERE network_id = ?1",
                  "i", id);
    while (sql_next(rows)) {
        listener.member = (uint64_t)sql_int(rows, 3);
        listener.location = copy_column(listing, rows, 4);
        if ((sql_int(rows, 0) != 0 ? add_balancer : add_forward)(sql, listing, &listener, copy_column(listing, rows, 1),
                                                                 sql_text(rows, 2), err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

/* A db_read_fn. The instances of a project are in its own networks or in those of the hosts. */
static int read_ports(struct sql *sql, void *ud, struct error *err)
{
    struct listing *listing = ud;
    int64_t project = 0;
    listing->ports = NULL;
    listing->bridges = NULL;
    listing->count = listing->bridge_count = 0;
    listing->inquiry = (struct port_inquiry){0};
    if ((listing->project != NULL && project_id(sql, listing->project, &project, err) != STATUS_OK) ||
        read_proxies(sql, listing, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT id FROM networks WHERE (?1 = 0 OR project_id IN (?1, ?2)) AND id IN"
                                      " (SELECT network_id FROM networks_forwards"
                                      " UNION SELECT network_id FROM networks_load_balancers)",
                                      "ii", project, (int64_t)HOST_NETWORKS_PROJECT_ID);
    while (sql_next(rows)) {
        if (read_network(sql, listing, sql_int(rows, 0), err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

int instance_ports__list(struct rpc_call *call, const Covey__V1__ListInstancePortsRequest *request,
                         Covey__V1__ListInstancePortsResponse **response, struct error *err, void *ud)
{
    struct listing listing = {.arena = rpc_arena(call),
                              .caller = rpc_caller(call),
                              .project = request->all_projects ? NULL : project_or_default(request->project),
                              .instance = str_empty(request->instance) ? NULL : request->instance,
                              .asks_health = request->health};
    struct lease_survey survey = {.call = call, .timeout_ms = LEASES_TIMEOUT_MS};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_ports, &listing, NULL, err) != STATUS_OK ||
        port_inquiry_answer(&listing.inquiry, listing.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < listing.bridge_count; i++) {
        if (listing.bridges[i].open_count > 0) {
            add_leased(&survey, &listing, &listing.bridges[i]);
        }
    }
    sort_and_drop_repeated(&listing);
    Covey__V1__ListInstancePortsResponse *out = *response = arena_alloc(listing.arena, sizeof *out);
    covey__v1__list_instance_ports_response__init(out);
    out->ports = listing.ports;
    out->n_ports = listing.count;
    return STATUS_OK;
}
