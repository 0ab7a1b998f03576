/* See interface_users.h. The claims are derived when they are needed, so a crash leaves none behind. */
#include "interface_users.h"

#include "server/agent/network/ovn/ovn_private.h"
#include "server/agent/system/link.h"
#include "server/agent/system/sysfs.h"
#include "server/model/networks/bridge_ports.h"
#include "server/model/networks/interface_names.h"

#include "proto/core/cleanup.h"
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#define USE(name) (1U << INTERFACE_##name)

static const struct {
    unsigned excludes; /* Each pair is listed once. */
    const char *role;
} uses[INTERFACE_USE_COUNT] = {
    [INTERFACE_CREATED] = {USE(CREATED), "an interface of"},
    [INTERFACE_MOVED] = {USE(CREATED) | USE(MOVED) | USE(BRIDGE_PORT) | USE(UPLINK_PORT) | USE(STACKED) | USE(CARRIER),
                         "a physical NIC of"},
    [INTERFACE_BRIDGE_PORT] = {USE(BRIDGE_PORT) | USE(UPLINK_PORT) | USE(STACKED) | USE(PHYSICAL_PARENT) |
                                   USE(MACVLAN_PARENT),
                               "in bridge.external_interfaces of"},
    [INTERFACE_UPLINK_PORT] = {USE(UPLINK_PORT) | USE(STACKED), "the uplink of OVN networks, as the parent of"},
    [INTERFACE_STACKED] = {0, "the parent of a NIC of"},
    [INTERFACE_CARRIER] = {0, "in use by"},
    [INTERFACE_PHYSICAL_PARENT] = {USE(PHYSICAL_PARENT) | USE(MACVLAN_PARENT), "the parent of"},
    [INTERFACE_MACVLAN_PARENT] = {0, "the parent of"},
};

static _Atomic(interface_nics_fn) list_nics;

void interfaces__register_nics(interface_nics_fn list)
{
    list_nics = list;
}

static const char *own_name(const char *interface, struct arena *arena)
{
    char name[sizeof((struct network_nic){0}).parent];
    snprintf(name, sizeof name, "%s", interface);
    link__resolve_name(name, sizeof name);
    return arena_strdup(arena, name);
}

void interface_claims_add(struct interface_claims *claims, const char *interface, enum interface_use use,
                          const char *network)
{
    if (!str_empty(interface)) {
        const char *name =
            use == INTERFACE_CREATED ? arena_strdup(claims->arena, interface) : own_name(interface, claims->arena);
        claims->items = arena_grow(claims->arena, claims->items, claims->count, sizeof *claims->items);
        claims->items[claims->count++] = (struct interface_claim){name, use, network};
    }
}

enum interface_use interface_use_of_nic(const char *nic_type)
{
    if (str_eq(nic_type, "physical")) {
        return INTERFACE_MOVED;
    }
    return str_eq(nic_type, "macvlan") || str_eq(nic_type, "ipvlan") ? INTERFACE_STACKED : INTERFACE_CARRIER;
}

/* ---- the claims of networks ---- */

static bool is_linux_bridge(const char *name)
{
    return sysfs_exists("", "/sys/class/net/%s/bridge", name);
}

static const char *link_name(const struct network_nic *at, struct arena *arena)
{
    const char *parent = own_name(at->parent, arena);
    return at->vlan[0] != '\0' ? arena_printf(arena, "%s.%s", parent, at->vlan) : parent;
}

/* A VLAN in use also needs its parent. */
static void add_link(struct interface_claims *claims, const struct network_nic *at, enum interface_use use,
                     const char *network)
{
    interface_claims_add(claims, link_name(at, claims->arena), use, network);
    if (at->vlan[0] != '\0') {
        interface_claims_add(claims, at->parent, INTERFACE_CARRIER, network);
    }
}

static void add_tunnel_key(struct interface_claims *claims, const char *network, const struct device_option *option)
{
    const char *name = option->key + strlen("tunnel.");
    const char *last = strrchr(option->key, '.');
    if (str_eq(last, ".protocol") && last > name) {
        interface_claims_add(claims, arena_printf(claims->arena, "%s-%.*s", network, (int)(last - name), name),
                             INTERFACE_CREATED, network);
    } else if (str_eq(last, ".interface")) {
        interface_claims_add(claims, option->value, INTERFACE_CARRIER, network);
    }
}

static void add_network(struct interface_claims *claims, const struct network *network)
{
    struct bridge_port port;
    if (!network->driver->owns_interface) {
        struct network_nic at = {0};
        network->driver->describe_nic(network, &at);
        const enum interface_use use =
            network->driver->type == NETWORK_PHYSICAL ? INTERFACE_PHYSICAL_PARENT : INTERFACE_MACVLAN_PARENT;
        interface_claims_add(claims, link_name(&at, claims->arena), use, network->name);
        return;
    }
    interface_claims_add(claims, network->name, INTERFACE_CREATED, network->name);
    for (size_t i = 0; i < network->count; i++) {
        const struct device_option *option = &network->config[i];
        if (str_prefix(option->key, "tunnel.")) {
            add_tunnel_key(claims, network->name, option);
        }
        const char *at = str_eq(option->key, "bridge.external_interfaces") ? option->value : NULL;
        while (bridge_ports_next(&at, &port)) {
            interface_claims_add(claims, port.name, INTERFACE_BRIDGE_PORT, network->name);
            interface_claims_add(claims, port.parent, INTERFACE_CARRIER, network->name);
        }
    }
}

/* An uplink that is a bridge, or is not connected at present, leaves its interface to the host. */
static void add_uplink(struct interface_claims *claims, const struct network *network)
{
    struct network_nic at = {0};
    network->driver->describe_nic(network, &at);
    const bool is_port = tool__interface(ovn__uplink_bridge(network->name, claims->arena)) &&
                         !is_linux_bridge(link_name(&at, claims->arena));
    add_link(claims, &at, is_port ? INTERFACE_UPLINK_PORT : INTERFACE_CARRIER, network->name);
}

/* Uplinks come first, so that an error names them rather than their physical networks. */
static void add_networks(struct interface_claims *claims, const struct host *host, const char *except)
{
    json_t *uplinks = ovn__list_uplinks(host);
    for (const struct network *one = host->networks->all; one != NULL; one = one->hh.next) {
        if (!str_eq(one->name, except) && json_object_get(uplinks, one->name) != NULL) {
            add_uplink(claims, one);
        }
    }
    json_decref(uplinks);
    for (const struct network *one = host->networks->all; one != NULL; one = one->hh.next) {
        if (!str_eq(one->name, except)) {
            add_network(claims, one);
        }
    }
}

/* ---- conflicts ---- */

static bool conflicts(const struct interface_claim *a, const struct interface_claim *b)
{
    if (((uses[a->use].excludes >> b->use | uses[b->use].excludes >> a->use) & 1U) == 0 ||
        !str_eq(a->interface, b->interface)) {
        return false;
    }
    /* Any number of uplinks and macvlan NICs can share a bridge. */
    return (a->use != INTERFACE_PHYSICAL_PARENT && b->use != INTERFACE_PHYSICAL_PARENT) ||
           !is_linux_bridge(a->interface);
}

static int refuse(const struct interface_claim *user, struct error *err)
{
    const char *role = uses[user->use].role;
    if (user->network == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Interface \"%s\" is %s a running instance", user->interface,
                         role);
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "Interface \"%s\" is %s network \"%s\"", user->interface, role,
                     user->network);
}

/* Reading the records of all instances is slow. Only a use that takes the whole interface needs them, because the
 * others notice that an interface has been moved. */
static int check_claims(const struct host *host, const struct interface_claims *wanted, const char *network,
                        const char *instance, struct error *err)
{
    struct interface_claims others = {.arena = wanted->arena};
    const interface_nics_fn list = list_nics;
    bool takes = false;
    for (size_t i = 0; i < wanted->count; i++) {
        takes = takes || (uses[wanted->items[i].use].excludes & (USE(STACKED) | USE(CREATED))) != 0;
    }
    if (wanted->count > 0) {
        add_networks(&others, host, network);
    }
    if (takes && list != NULL) {
        list(host, instance, &others);
    }
    for (size_t i = 0; i < wanted->count; i++) {
        for (size_t k = 0; k < others.count; k++) {
            if (conflicts(&wanted->items[i], &others.items[k])) {
                return refuse(&others.items[k], err);
            }
        }
    }
    return STATUS_OK;
}

/* ---- new users ---- */

/* Names the user of a bridge if there is one, because that says more. */
static int check_nic(struct host *host, const char *key, const struct network_nic *at, struct arena *arena,
                     struct error *err)
{
    struct interface_claims wanted = {.arena = arena};
    const enum interface_use use = interface_use_of_nic(at->kind);
    const char *name = link_name(at, arena);
    add_link(&wanted, at, use, NULL);
    if (check_claims(host, &wanted, NULL, key, err) != STATUS_OK ||
        (use == INTERFACE_MOVED && interface_name_check(name, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (use == INTERFACE_MOVED && is_linux_bridge(name)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Interface \"%s\" is a bridge, which cannot move into an instance: use nictype=bridged", name);
    }
    return STATUS_OK;
}

int interfaces__check_nic(struct host *host, const char *key, const struct network_nic *at, struct error *err)
{
    if (interface_use_of_nic(at->kind) == INTERFACE_CARRIER) {
        return STATUS_OK; /* It excludes only a move, after which the parent is missing. */
    }
    struct arena arena;
    arena_init(&arena);
    pthread_mutex_lock(&host->networks->lock);
    const int status = check_nic(host, key, at, &arena, err);
    pthread_mutex_unlock(&host->networks->lock);
    arena_clear(&arena);
    return status;
}

int interfaces__check_uplink(const struct host *host, const char *network, const struct network_nic *at,
                             struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct interface_claims wanted = {.arena = &arena};
    add_link(&wanted, at, INTERFACE_UPLINK_PORT, network);
    return check_claims(host, &wanted, network, NULL, err);
}

static bool has_claim(const struct interface_claims *claims, const struct interface_claim *claim)
{
    for (size_t i = 0; i < claims->count; i++) {
        if (claims->items[i].use == claim->use && str_eq(claims->items[i].interface, claim->interface)) {
            return true;
        }
    }
    return false;
}

/* A tunnel would take over an existing interface of its name, and delete it in the end. A bridge that has outlived its
 * record still has its own tunnels as ports. */
static int check_name(const struct interface_claim *claim, struct error *err)
{
    const char *name = claim->interface;
    if (claim->use == INTERFACE_CREATED && tool__interface(name) &&
        !sysfs_exists("", "/sys/class/net/%s/brif/%s", claim->network, name)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot create a tunnel: interface \"%s\" already exists",
                         name);
    }
    return interface_name_check(name, err);
}

static bool is_uplink(const struct host *host, const char *network)
{
    json_t *uplinks = ovn__list_uplinks(host);
    const bool listed = json_object_get(uplinks, network) != NULL;
    json_decref(uplinks);
    return listed;
}

static int check_network(struct host *host, const struct network *now, const struct network *before,
                         struct arena *arena, struct error *err)
{
    struct interface_claims had = {.arena = arena};
    struct interface_claims has = {.arena = arena};
    struct interface_claims wanted = {.arena = arena};
    if (before != NULL) {
        add_network(&had, before);
    }
    add_network(&has, now);
    for (const struct interface_claim *claim = has.items; claim < has.items + has.count; claim++) {
        /* The leader and the driver have checked the name of the network itself. */
        if (has_claim(&had, claim) || (claim->use == INTERFACE_CREATED && str_eq(claim->interface, now->name))) {
            continue;
        }
        if (check_name(claim, err) != STATUS_OK) {
            return (int)err->code;
        }
        interface_claims_add(&wanted, claim->interface, claim->use, now->name);
        /* An uplink would give up its old interface and then fail to get the new one. */
        if (claim->use == INTERFACE_PHYSICAL_PARENT && is_uplink(host, now->name) &&
            !is_linux_bridge(claim->interface)) {
            interface_claims_add(&wanted, claim->interface, INTERFACE_UPLINK_PORT, now->name);
        }
    }
    return check_claims(host, &wanted, before != NULL ? before->name : now->name, NULL, err);
}

int interfaces__check_network(struct host *host, const struct network *now, const char *replaced, struct error *err)
{
    struct network *before = NULL;
    if (!str_empty(replaced)) {
        HASH_FIND_STR(host->networks->all, replaced, before);
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return check_network(host, now, before, &arena, err);
}

int interfaces__check_new_network(struct host *host, const NetworkSpec *spec, struct arena *arena, struct error *err)
{
    struct network planned = {.name = spec->name,
                              .driver = network_driver_of_spec(spec),
                              .config = arena_alloc(arena, (spec->n_config + 1) * sizeof *planned.config)};
    struct interface_claims own_name = {.arena = arena};
    if (planned.driver == NULL || planned.driver->logical) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Hosts have no networks of type \"%.32s\"", spec->type);
    }
    for (; planned.count < spec->n_config; planned.count++) {
        planned.config[planned.count] =
            (struct device_option){spec->config[planned.count]->key, spec->config[planned.count]->value};
    }
    if (planned.driver->owns_interface) {
        interface_claims_add(&own_name, spec->name, INTERFACE_CREATED, spec->name);
    }
    pthread_mutex_lock(&host->networks->lock);
    const bool passes = check_claims(host, &own_name, spec->name, NULL, err) == STATUS_OK &&
                        interfaces__check_network(host, &planned, spec->name, err) == STATUS_OK;
    pthread_mutex_unlock(&host->networks->lock);
    return passes ? STATUS_OK : (int)err->code;
}
