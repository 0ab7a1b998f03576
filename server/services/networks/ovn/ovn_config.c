/* The configuration of OVN networks, validated against their uplinks, their projects and each other. See
 * ovn_networks.h. */
#include "server/services/networks/read/ovn_networks.h"

#include "proto/core/hint.h"
#include "server/agent/network/ip_addresses.h"
#include "server/core/base/restrictions.h"
#include "server/model/networks/host_addresses.h"
#include "server/model/networks/ovn_names.h"
#include "server/services/chassis/chassis.h"
#include "server/services/networks/addresses/address_users.h"
#include "server/services/networks/addresses/addresses.h"
#include "server/services/networks/addresses/external_subnets.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/ovn/ovn.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* ---- the uplink ---- */

/* Finds the uplink of a network in this project: `wanted` if it is allowed, or with NULL the only allowed one. */
static int choose_uplink(struct sql *sql, int64_t project, const char *wanted, struct arena *arena, const char **out,
                         struct error *err)
{
    struct restrictions restrictions;
    size_t count = 0;
    bool none = false;
    if (restrictions_load(sql, project, &restrictions, arena, err) != STATUS_OK ||
        ovn_uplink_is_none(sql, wanted, &none, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (none) {
        *out = OVN_NO_UPLINK;
        return STATUS_OK;
    }
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT name FROM networks WHERE project_id = ?1 AND state = ?2 AND type IN (?3, ?4)"
                  " AND (?5 IS NULL OR name = ?5) AND NOT EXISTS (SELECT 1 FROM networks_config"
                  " WHERE network_id = networks.id AND key = 'bridge.mode' AND value = ?6)",
                  "iiiiss", (int64_t)HOST_NETWORKS_PROJECT_ID, (int64_t)PHASED_CREATED, (int64_t)NETWORK_BRIDGE,
                  (int64_t)NETWORK_PHYSICAL, wanted, overlay_driver.mode);
    while (sql_next(rows)) {
        if (!restrictions.on ||
            list_names(restriction_value(&restrictions, "restricted.networks.uplinks"), sql_text(rows, 0))) {
            *out = arena_strdup(arena, sql_text(rows, 0));
            count++;
        }
    }
    const int status = sql_done(rows, err);
    if (status != STATUS_OK || count == 1) {
        return status;
    }
    if (wanted != NULL) {
        return error_invalid(err, "config.network",
                             "Option \"network\" value \"%s\" is not one of the allowed uplink networks in project",
                             wanted);
    }
    error_invalid(err, "config.network", "%s",
                  count == 0 ? "No allowed uplink networks in project" : "Option \"network\" is required");
    if (count > 0) {
        return error_hint(err, "name the OVN network's uplink, such as network=%s, or set network=none", *out);
    }
    return error_hint(err, "an OVN network needs network=none, or as its uplink a bridge or physical network %s",
                      restrictions.on ? "in restricted.networks.uplinks" : "of the project default");
}

/* With these keys, a router could take the place of another host on the uplink. */
static int check_admin_keys(const struct settings *before, const struct settings *config, struct error *err)
{
    const char *const keys[] = {"bridge.hwaddr", family_keys[FAMILY_IPV4].router_address,
                                family_keys[FAMILY_IPV6].router_address};
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = settings_get(config, keys[i]);
        if (value != NULL && !str_eq(value, settings_get(before, keys[i]))) {
            return error_set(err, STATUS_PERMISSION_DENIED, "Only an administrator can set \"%s\"", keys[i]);
        }
    }
    return STATUS_OK;
}

int ovn_complete_config(struct sql *sql, const struct caller *caller, int64_t project, const struct settings *before,
                        struct settings *config, struct arena *arena, struct error *err)
{
    static const struct settings none;
    const char *const kept[] = {"network", family_keys[FAMILY_IPV4].router_address,
                                family_keys[FAMILY_IPV6].router_address};
    const char *uplink = NULL;
    before = before != NULL ? before : &none;
    if (caller->restricted && check_admin_keys(before, config, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(kept); i++) {
        if (settings_get(config, kept[i]) == NULL) {
            settings_set(config, kept[i], settings_get(before, kept[i]), arena);
        }
    }
    if (choose_uplink(sql, project, settings_get(config, "network"), arena, &uplink, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_set(config, "network", uplink, arena);
    return STATUS_OK;
}

int ovn_complete_mtu(struct settings *config, struct arena *arena, struct error *err)
{
    int64_t mtu = 0;
    if (settings_get(config, "bridge.mtu") != NULL) {
        return STATUS_OK;
    }
    if (chassis_network_mtu(&mtu, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_set(config, "bridge.mtu", arena_printf(arena, "%lld", (long long)mtu), arena);
    return STATUS_OK;
}

/* ---- routers ---- */

static bool has_valid_address(const struct ovn_network *network, size_t family)
{
    const struct ovn_uplink *uplink = &network->uplink;
    return uplink_address_usable(uplink->type, network_options(&uplink->config), uplink->config.count, family,
                                 &network->external[family]);
}

/* Instances can be attached to a bridge that is an uplink. */
static int has_nic(struct sql *sql, const struct ovn_uplink *uplink, const struct subnet *address, bool *found,
                   struct error *err)
{
    const struct stored_network stored = {.row = {.id = uplink->id, .name = uplink->name},
                                          .driver = network_driver_for(uplink->type, &uplink->config)};
    return address_has_nic(sql, &stored, address, found, err);
}

static int allocate_in_ranges(struct sql *sql, struct external_subnets *all, const char *ranges, size_t family,
                              struct subnet *out, struct error *err)
{
    while (external_subnets_find_free(all, ranges, out)) {
        bool taken = false;
        const int status = has_nic(sql, &all->uplink, out, &taken, err);
        if (status != STATUS_OK || !taken) {
            return status;
        }
        external_subnets_add_host(all, all->uplink.id, out);
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to allocate uplink %s address: No free IPs available",
                     family == FAMILY_IPV4 ? "IPv4" : "IPv6");
}

static int allocate_address(struct sql *sql, struct external_subnets *all, struct ovn_network *network, size_t family,
                            struct error *err)
{
    const struct subnet *gateway = &network->uplink.gateway[family];
    const char *key = family_keys[family].ovn_ranges;
    const char *ranges = settings_get(&network->uplink.config, key);
    struct subnet *address = &network->external[family];
    if (ranges != NULL && allocate_in_ranges(sql, all, ranges, family, address, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (ranges == NULL && (family == FAMILY_IPV4 || gateway->prefix > EUI64_PREFIX_MAX)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Missing required \"%s\" config key on uplink network", key);
    }
    if (ranges == NULL) {
        char text[SUBNET_TEXT_MAX];
        ipv6_from_hwaddr(gateway, network->hwaddr, text);
        address_parse(text, address);
    }
    external_subnets_add_host(all, network->id, address);
    return STATUS_OK;
}

/* Gives the router an address in each family that the uplink has, and stores what differs. */
static int settle_router(struct sql *sql, struct external_subnets *all, struct ovn_network *network, struct error *err)
{
    if (ipv6_is_bare_prefix(settings_get(&network->uplink.config, "ipv6.address"))) {
        return error_invalid(err, "config",
                             "Uplink \"%s\" needs its gateway's address in ipv6.address, not a bare prefix",
                             network->uplink.name);
    }
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const struct family_keys *keys = &family_keys[family];
        const struct subnet *gateway = &network->uplink.gateway[family];
        char text[SUBNET_TEXT_MAX] = "";
        if (gateway->family != 0 && subnet_overlaps(gateway, &network->internal[family])) {
            return error_invalid(err, "config", "The subnet of \"%s\" overlaps with that of uplink \"%s\"",
                                 keys->address, network->uplink.name);
        }
        if (gateway->family != 0 && network->external[family].family == 0 &&
            allocate_address(sql, all, network, family, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (gateway->family != 0) {
            subnet_text(&network->external[family], false, text);
        }
        const char *stored = settings_get(&network->config, keys->router_address);
        if (!str_eq(stored != NULL ? stored : "", text) &&
            phased_store_key(sql, &network_kind, network->id, 0, keys->router_address, text, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Takes the addresses that the uplink no longer allows from the routers, and loads what is in use on the uplink. */
static int load_usage(struct sql *sql, struct ovn_network *networks, size_t count, struct arena *arena,
                      struct external_subnets *out, struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        for (size_t family = 0; family < FAMILY_COUNT; family++) {
            if (!has_valid_address(&networks[i], family)) {
                networks[i].external[family] = (struct subnet){0};
            }
        }
    }
    return external_subnets_load(sql, networks, count, arena, out, err);
}

/* ---- a changed network ---- */

/* An address that the request names must be usable. One from an earlier uplink is replaced. */
static int check_router_addresses(struct sql *sql, struct ovn_network *network, const struct settings *before,
                                  struct error *err)
{
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const char *key = family_keys[family].router_address;
        const char *value = settings_get(&network->config, key);
        const bool is_old = before != NULL && str_eq(value, settings_get(before, key));
        if (is_old && !str_eq(settings_get(before, "network"), network->uplink.name)) {
            network->external[family] = (struct subnet){0};
        }
        if (value != NULL && !is_old && !has_valid_address(network, family)) {
            return error_invalid(err, "config",
                                 "\"%s\" must be in the subnet of uplink \"%s\" and outside its DHCP ranges", key,
                                 network->uplink.name);
        }
        bool taken = false;
        if (value != NULL && !is_old &&
            has_nic(sql, &network->uplink, &network->external[family], &taken, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (taken) {
            return error_invalid(err, "config", "\"%s\" is used by a NIC on uplink \"%s\"", key, network->uplink.name);
        }
    }
    return STATUS_OK;
}

/* Two derived addresses are not compared: they are hashes of 40 bits. */
static bool has_hwaddr(const struct ovn_router *router, const struct ovn_network *network, const char *identity)
{
    char derived[sizeof "00:00:00:00:00:00"];
    if (router->hwaddr != NULL) {
        return strcasecmp(router->hwaddr, network->hwaddr) == 0;
    }
    if (settings_get(&network->config, "bridge.hwaddr") == NULL) {
        return false;
    }
    ovn_router_hwaddr(identity, router->network, derived);
    return strcasecmp(derived, network->hwaddr) == 0;
}

static int check_hwaddr(struct sql *sql, const struct external_subnets *all, const struct ovn_network *network,
                        struct error *err)
{
    int64_t users = 0;
    char *identity = NULL;
    if (sql_get_int(sql, &users, err,
                    "SELECT count(*) FROM networks_addresses WHERE network_id = ?1 AND hwaddr = lower(?2) AND granted",
                    "is", network->id, network->hwaddr) != STATUS_OK ||
        sql_get_text(sql, &identity, err, "SELECT uuid FROM ovn_identity", "") != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < all->router_count; i++) {
        users += all->routers[i].network != network->id && has_hwaddr(&all->routers[i], network, identity);
    }
    free(identity);
    if (users > 0) {
        return error_invalid(err, "config.bridge.hwaddr",
                             "bridge.hwaddr \"%s\" is already used by a NIC or by another router on the uplink",
                             network->hwaddr);
    }
    return STATUS_OK;
}

/* Whether a key has changed on which the network's addresses depend. */
static bool changes_addresses(const struct network_change *change)
{
    static const char *const prefixes[] = {"ipv4.", "ipv6.", "volatile.", "network", "bridge.hwaddr"};
    const struct settings *const both[] = {change->before, change->after};
    for (size_t side = 0; side < 2 && change->before != NULL; side++) {
        for (size_t i = 0; i < both[side]->count; i++) {
            const struct setting *setting = &both[side]->items[i];
            for (size_t k = 0; k < countof(prefixes); k++) {
                if (str_prefix(setting->key, prefixes[k]) &&
                    !str_eq(setting->value, settings_get(both[1 - side], setting->key))) {
                    return true;
                }
            }
        }
    }
    return change->before == NULL;
}

static int settle_addresses(struct sql *sql, const struct network_change *change, struct arena *arena,
                            struct error *err)
{
    struct ovn_network network;
    struct external_subnets all;
    if (ovn_network_load(sql, change->id, arena, &network, err) != STATUS_OK ||
        check_router_addresses(sql, &network, change->before, err) != STATUS_OK ||
        load_usage(sql, &network, 1, arena, &all, err) != STATUS_OK ||
        check_hwaddr(sql, &all, &network, err) != STATUS_OK || settle_router(sql, &all, &network, err) != STATUS_OK ||
        external_subnets_check(sql, &all, false, err) != STATUS_OK ||
        forwards_check_network(sql, change->id, change->after, err) != STATUS_OK) {
        return (int)err->code;
    }
    return addresses_renumber(sql, change->id, arena, err);
}

int ovn_settle(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err)
{
    if (network_settings_check(NETWORK_OVN, change->after, true, err) != STATUS_OK ||
        (changes_addresses(change) && settle_addresses(sql, change, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    ovn_network_changed(change->id);
    return STATUS_OK;
}

int ovn_settle_uplink(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err)
{
    struct ovn_network *networks = NULL;
    size_t count = 0;
    struct external_subnets all;
    const int status = ovn_networks_on_uplink(sql, change->name, arena, &networks, &count, err);
    if (status != STATUS_OK || count == 0) {
        return status;
    }
    ovn_uplink_changed(change->id);
    if (load_usage(sql, networks, count, arena, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (settle_router(sql, &all, &networks[i], err) != STATUS_OK) {
            return error_prefix(err, "Network \"%s\" in project \"%s\"", networks[i].name, networks[i].project);
        }
    }
    return external_subnets_check(sql, &all, true, err);
}

/* ---- a changed project ---- */

static int check_project_uplink(struct sql *sql, int64_t project, const char *uplink, struct arena *arena,
                                struct error *err)
{
    struct ovn_network *networks = NULL;
    struct external_subnets all;
    size_t count = 0;
    if (choose_uplink(sql, project, uplink, arena, &uplink, err) != STATUS_OK) {
        return error_prefix(err, "An OVN network of the project does not conform to restricted.networks.uplinks");
    }
    if (ovn_networks_on_uplink(sql, uplink, arena, &networks, &count, err) != STATUS_OK ||
        external_subnets_load(sql, networks, count, arena, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    return external_subnets_check(sql, &all, true, err);
}

int ovn_check_project(struct sql *sql, int64_t project, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT DISTINCT value FROM networks CROSS JOIN networks_config"
                                      " ON network_id = networks.id AND key = 'network'"
                                      " WHERE project_id = ?1 AND type = ?2 ORDER BY 1",
                                      "ii", project, (int64_t)NETWORK_OVN);
    while (sql_next(rows)) {
        if (check_project_uplink(sql, project, sql_text(rows, 0), arena, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}
