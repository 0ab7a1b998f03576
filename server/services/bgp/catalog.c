/* See catalog.h. */
#include "catalog.h"

#include "proto/core/url.h"
#include "server/agent/network/ip_addresses.h"
#include "server/core/base/project.h"
#include "server/services/instances/instance.h"
#include "server/services/networks/addresses/balancers.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/networks/delivery/rules.h"

#include <inttypes.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

const char *const bgp_catalog_tables[] = {"networks*",          "instances",         "instances_devices*",
                                          "instances_profiles", "profiles_devices*", NULL};

static const struct family_keys {
    const char *address, *nat, *nat_address, *next_hop, *router_address, *external_routes;
} families[] = {
    {"ipv4.address", "ipv4.nat", "ipv4.nat.address", "bgp.ipv4.nexthop", "volatile.network.ipv4.address",
     "ipv4.routes.external"},
    {"ipv6.address", "ipv6.nat", "ipv6.nat.address", "bgp.ipv6.nexthop", "volatile.network.ipv6.address",
     "ipv6.routes.external"},
};
enum { FAMILIES = countof(families), HOP_KEY_BYTES = 48 };

struct loader {
    struct sql *sql;
    struct arena *arena;
    struct bgp_catalog *catalog;
    struct bgp_network *networks; /* ordered by ID */
    size_t network_count;
};

static const struct family_keys *keys_of(const struct subnet *address)
{
    return &families[address->family == AF_INET ? 0 : 1];
}

static void hop_key(uint64_t member, const char *key, char out[HOP_KEY_BYTES])
{
    snprintf(out, HOP_KEY_BYTES, "%" PRIu64 "/%s", member, key);
}

const char *bgp_next_hop(const struct bgp_announcement *announcement, uint64_t member)
{
    const struct bgp_network *network = announcement->network;
    const struct family_keys *keys = keys_of(&announcement->prefix);
    if (network->driver->logical) {
        return settings_get(&network->config, keys->router_address);
    }
    static const uint8_t unspecified[16];
    char key[HOP_KEY_BYTES];
    struct subnet address;
    hop_key(member, keys->next_hop, key);
    const char *hop = settings_get(&network->next_hops, key);
    const bool given = hop != NULL && address_parse(hop, &address) == 0 &&
                       memcmp(address.address, unspecified, sizeof unspecified) != 0;
    return given ? hop : "";
}

static void add(struct loader *loader, struct bgp_announcement announcement)
{
    struct bgp_catalog *catalog = loader->catalog;
    const struct subnet given = announcement.prefix;
    subnet_network(&given, &announcement.prefix);
    catalog->announcements =
        arena_grow(loader->arena, catalog->announcements, catalog->count, sizeof *catalog->announcements);
    catalog->announcements[catalog->count++] = announcement;
}

/* ---- networks ---- */

static int load_next_hops(struct loader *loader, struct bgp_network *network, struct error *err)
{
    struct sql_stmt *rows = sql_query(loader->sql,
                                      "SELECT node_id, key, value FROM networks_config"
                                      " WHERE network_id = ?1 AND node_id IS NOT NULL AND key IN (?2, ?3)",
                                      "iss", network->id, families[0].next_hop, families[1].next_hop);
    while (sql_next(rows)) {
        char key[HOP_KEY_BYTES];
        hop_key((uint64_t)sql_int(rows, 0), sql_text(rows, 1), key);
        settings_set(&network->next_hops, key, sql_text(rows, 2), loader->arena);
    }
    return sql_done(rows, err);
}

static int load_network(struct loader *loader, struct sql_stmt *row, struct error *err)
{
    struct bgp_network network = {.id = sql_int(row, 0),
                                  .name = arena_strdup(loader->arena, sql_text(row, 1)),
                                  .project = arena_strdup(loader->arena, sql_text(row, 2))};
    if (phased_load_config(loader->sql, &network_kind, network.id, 0, &network.config, loader->arena, err) !=
            STATUS_OK ||
        load_next_hops(loader, &network, err) != STATUS_OK) {
        return (int)err->code;
    }
    network.driver = network_driver_for(sql_int(row, 3), &network.config);
    if (network.driver != NULL && network.driver->manages_addresses) {
        loader->networks = arena_grow(loader->arena, loader->networks, loader->network_count, sizeof network);
        loader->networks[loader->network_count++] = network;
    }
    return STATUS_OK;
}

static int load_networks(struct loader *loader, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(loader->sql,
                  "SELECT n.id, n.name, p.name, n.type FROM networks AS n JOIN projects AS p ON p.id = n.project_id"
                  " WHERE n.state = ?1 ORDER BY n.id",
                  "i", (int64_t)PHASED_CREATED);
    while (sql_next(rows)) {
        if (load_network(loader, rows, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static const char *url_in(const struct loader *loader, const struct bgp_network *network, const char *kind,
                          const char *address)
{
    const char *path = kind != NULL ? url_format(loader->arena, "/1.0/networks/%s/%s/%s", network->name, kind, address)
                                    : url_format(loader->arena, "/1.0/networks/%s", network->name);
    return project_url(loader->arena, path, network->project);
}

static bool find_subnet(const struct bgp_network *network, const struct family_keys *keys, struct subnet *out)
{
    const char *text = settings_get(&network->config, keys->address);
    return text != NULL && subnet_parse(text, out) == 0;
}

/* The subnet is visible outside without NAT, and with NAT only the address that replaces it. */
static void add_subnets(struct loader *loader, const struct bgp_network *network)
{
    for (const struct family_keys *keys = families; keys < families + FAMILIES; keys++) {
        struct bgp_announcement announcement = {.network = network};
        const char *nat_address = settings_get(&network->config, keys->nat_address);
        const bool visible = network_flag(&network->config, keys->nat)
                                 ? nat_address != NULL && address_parse(nat_address, &announcement.prefix) == 0
                                 : find_subnet(network, keys, &announcement.prefix);
        if (visible) {
            announcement.owner = url_in(loader, network, NULL, NULL);
            add(loader, announcement);
        }
    }
}

/* ---- forwards and load balancers ---- */

/* Fills in the announcement of a listen address. Returns false for one inside a subnet with NAT, which is internal. */
static bool describe_listener(const struct loader *loader, const struct bgp_network *network, const char *kind,
                              const char *address, struct bgp_announcement *out)
{
    struct subnet subnet;
    *out = (struct bgp_announcement){.network = network, .owner = url_in(loader, network, kind, address)};
    if (packet_address_parse(address, &out->prefix) != 0) {
        return false;
    }
    const struct family_keys *keys = keys_of(&out->prefix);
    return !network_flag(&network->config, keys->nat) || !find_subnet(network, keys, &subnet) ||
           !subnet_contains(&subnet, &out->prefix);
}

#define HOLDER_OF_ADDRESS                                                                                              \
    "SELECT a.location, p.name, i.name FROM networks_addresses AS a JOIN instances AS i ON i.id = a.instance_id"       \
    " JOIN projects AS p ON p.id = i.project_id WHERE a.network_id = ?1 AND "

/* Adds the announcement for the member of the instance that has the address `target`, if any has. */
static int add_at_target(struct loader *loader, struct bgp_announcement announcement, const char *target,
                         struct error *err)
{
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    if (target == NULL || packet_address_parse(target, &address) != 0) {
        return STATUS_OK;
    }
    subnet_text(&address, false, text);
    const int64_t network = announcement.network->id;
    struct sql_stmt *rows =
        address.family == AF_INET
            ? sql_query(loader->sql, HOLDER_OF_ADDRESS "a.ipv4 = ?2", "ii", network, (int64_t)ipv4_number(&address))
            : sql_query(loader->sql, HOLDER_OF_ADDRESS "a.ipv6 = ?2", "is", network, text);
    if (sql_next(rows)) {
        announcement.member = (uint64_t)sql_int(rows, 0);
        announcement.project = arena_strdup(loader->arena, sql_text(rows, 1));
        announcement.instance = arena_strdup(loader->arena, sql_text(rows, 2));
        add(loader, announcement);
    }
    return sql_done(rows, err);
}

/* Any member of an overlay could deliver the traffic, but only through the tunnel and without the client's address. */
static int add_at_targets(struct loader *loader, struct bgp_announcement announcement, const char *content,
                          struct error *err)
{
    const Covey__V1__NetworkForward *forward = forward_read_as("", content, TARGETS_RESOLVED, loader->arena, err);
    if (forward == NULL || add_at_target(loader, announcement, forward_default_target(forward), err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < forward->n_ports; i++) {
        if (add_at_target(loader, announcement, forward->ports[i]->target_address, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int add_forwards(struct loader *loader, const struct bgp_network *network, struct error *err)
{
    const bool overlay = network->driver->spans_cluster && !network->driver->logical;
    struct sql_stmt *rows =
        sql_query(loader->sql, "SELECT listen_address, node_id, content FROM networks_forwards WHERE network_id = ?1",
                  "i", network->id);
    while (sql_next(rows)) {
        struct bgp_announcement announcement;
        if (!describe_listener(loader, network, "forwards", sql_text(rows, 0), &announcement)) {
            continue;
        }
        announcement.member = (uint64_t)sql_int(rows, 1);
        if (!overlay || announcement.member != 0) {
            add(loader, announcement);
        } else if (add_at_targets(loader, announcement, sql_text(rows, 2), err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int add_balancers(struct loader *loader, const struct bgp_network *network, struct error *err)
{
    struct balancer_list balancers;
    if (balancers_load(loader->sql, network->id, &balancers, loader->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < balancers.count; i++) {
        struct bgp_announcement announcement;
        if (describe_listener(loader, network, "load-balancers", balancers.items[i]->listen_address, &announcement)) {
            add(loader, announcement);
        }
    }
    return STATUS_OK;
}

/* ---- NICs ---- */

static int compare_id_with_network(const void *id, const void *network)
{
    const int64_t wanted = *(const int64_t *)id;
    const int64_t found = ((const struct bgp_network *)network)->id;
    return (wanted > found) - (wanted < found);
}

static bool is_off(const struct device_settings *device, const char *key)
{
    const char *value = settings_get(&device->options, key);
    bool on = true;
    return value != NULL && parse_bool(value, &on) == 0 && !on;
}

static int add_nic(struct loader *loader, const struct instance *instance, const struct device_settings *device,
                   struct error *err)
{
    struct stored_network stored;
    if (!str_eq(settings_get(&device->options, "type"), "nic") || settings_get(&device->options, "network") == NULL ||
        is_off(device, "attached") || is_off(device, "connected")) {
        return STATUS_OK;
    }
    if (networks_load_for_nic(loader->sql, instance->project_id, device, &stored, loader->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct bgp_network *network = bsearch(&stored.row.id, loader->networks, loader->network_count,
                                                sizeof *loader->networks, compare_id_with_network);
    const char *path = url_format(loader->arena, "/1.0/instances/%s", instance->name);
    struct bgp_announcement announcement = {.owner = project_url(loader->arena, path, instance->project),
                                            .network = network,
                                            .member = instance->member,
                                            .project = instance->project,
                                            .instance = instance->name};
    for (size_t i = 0; i < FAMILIES && network != NULL; i++) {
        char item[SUBNET_TEXT_MAX];
        const char *at = settings_get(&device->options, families[i].external_routes);
        while (config__next_item(&at, item, sizeof item)) {
            if (subnet_parse(item, &announcement.prefix) == 0) {
                add(loader, announcement);
            }
        }
    }
    return STATUS_OK;
}

static int add_instance(struct loader *loader, int64_t id, struct error *err)
{
    struct instance *instance = NULL;
    if (instance_load_id(loader->sql, id, loader->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < instance->expanded.devices.count; i++) {
        if (add_nic(loader, instance, &instance->expanded.devices.items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The indexes on the options' keys find the few instances that have external routes. */
static int add_instances(struct loader *loader, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(loader->sql,
                  "SELECT d.instance_id FROM instances_devices_config AS c"
                  " JOIN instances_devices AS d ON d.id = c.instance_device_id WHERE c.key IN (?1, ?2)"
                  " UNION SELECT u.instance_id FROM profiles_devices_config AS c"
                  " JOIN profiles_devices AS d ON d.id = c.profile_device_id"
                  " JOIN instances_profiles AS u ON u.profile_id = d.profile_id WHERE c.key IN (?1, ?2)",
                  "ss", families[0].external_routes, families[1].external_routes);
    while (sql_next(rows)) {
        if (add_instance(loader, sql_int(rows, 0), err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

/* ---- the whole ---- */

static int compare_announcements(const void *left, const void *right)
{
    const struct bgp_announcement *a = left;
    const struct bgp_announcement *b = right;
    if (a->prefix.family != b->prefix.family) {
        return a->prefix.family - b->prefix.family;
    }
    const int order = memcmp(a->prefix.address, b->prefix.address, sizeof a->prefix.address);
    if (order != 0) {
        return order;
    }
    return a->prefix.prefix != b->prefix.prefix ? (int)a->prefix.prefix - (int)b->prefix.prefix
                                                : strcmp(a->owner, b->owner);
}

int bgp_catalog_load(struct sql *sql, struct arena *arena, struct bgp_catalog *out, struct error *err)
{
    struct loader loader = {.sql = sql, .arena = arena, .catalog = out};
    *out = (struct bgp_catalog){0};
    if (bgp_routers_load(sql, arena, &out->routers, &out->router_count, err) != STATUS_OK ||
        load_networks(&loader, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < loader.network_count; i++) {
        const struct bgp_network *network = &loader.networks[i];
        add_subnets(&loader, network);
        if (add_forwards(&loader, network, err) != STATUS_OK ||
            (network->driver->spans_cluster && add_balancers(&loader, network, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    if (loader.network_count > 0 && add_instances(&loader, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (out->count > 0) {
        qsort(out->announcements, out->count, sizeof *out->announcements, compare_announcements);
    }
    return STATUS_OK;
}
