/* See external_subnets.h. */
#include "external_subnets.h"

#include "address_users.h"
#include "server/core/base/restrictions.h"
#include "server/model/syntax.h"

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

/* With l2proxy, OVN needs a NAT rule for every address of an external route. */
enum { L2PROXY_PREFIX_MIN_IPV4 = 26, L2PROXY_PREFIX_MIN_IPV6 = 122 };

enum external_use { USE_ROUTER, USE_SUBNET, USE_NAT, USE_FORWARD, USE_BALANCER, USE_ROUTE };

struct external_subnet {
    struct subnet subnet; /* without host bits */
    enum external_use use;
    int64_t owner;                     /* the ID of its network; that of the uplink for its gateway and forwards */
    const struct ovn_network *network; /* NULL unless the owner is being validated */
    int64_t nic;                       /* for USE_ROUTE */
    bool checked;                      /* it is being validated; the others are known to be valid */
};

static size_t family_of(const struct subnet *subnet)
{
    return subnet->family == AF_INET ? FAMILY_IPV4 : FAMILY_IPV6;
}

/* ---- loading ---- */

static int compare_network_id(const void *key, const void *element)
{
    const int64_t a = *(const int64_t *)key;
    const int64_t b = ((const struct ovn_network *)element)->id;
    return (a > b) - (a < b);
}

static const struct ovn_network *find_network(const struct external_subnets *all, int64_t id)
{
    return all->network_count == 0
               ? NULL
               : bsearch(&id, all->networks, all->network_count, sizeof *all->networks, compare_network_id);
}

static int compare_router_id(const void *key, const void *element)
{
    const int64_t a = *(const int64_t *)key;
    const int64_t b = ((const struct ovn_router *)element)->network;
    return (a > b) - (a < b);
}

static bool is_on_uplink(const struct external_subnets *all, int64_t network)
{
    return network == all->uplink.id ||
           bsearch(&network, all->routers, all->router_count, sizeof *all->routers, compare_router_id) != NULL;
}

/* Ignores an item without a subnet. */
static void add(struct external_subnets *all, struct external_subnet item)
{
    if (item.subnet.family == 0) {
        return;
    }
    if (item.use == USE_ROUTER) {
        item.subnet.prefix = item.subnet.family == AF_INET ? 32 : 128;
    }
    subnet_network(&item.subnet, &item.subnet);
    item.network = find_network(all, item.owner);
    all->items = arena_grow(all->arena, all->items, all->count, sizeof *all->items);
    all->items[all->count++] = item;
}

void external_subnets_add_host(struct external_subnets *all, int64_t owner, const struct subnet *address)
{
    add(all, (struct external_subnet){*address, USE_ROUTER, owner});
}

/* A network that is being validated may have given up the router's stored address. */
static void add_own_keys(struct external_subnets *all, const struct ovn_router *router)
{
    const struct ovn_network *network = find_network(all, router->network);
    const struct subnet *addresses = network != NULL ? network->external : router->address;
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        add(all, (struct external_subnet){addresses[family], USE_ROUTER, router->network});
        if (all->uplink.id != 0) { /* Networks without an uplink are separate from each other. */
            add(all, (struct external_subnet){router->subnet[family], USE_SUBNET, router->network});
        }
        add(all, (struct external_subnet){router->nat_address[family], USE_NAT, router->network});
    }
}

/* `item` has all fields but the subnet. */
static void add_routes(struct external_subnets *all, struct external_subnet item, const struct settings *options)
{
    char text[SUBNET_TEXT_MAX];
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const char *at = settings_get(options, family_keys[family].external_routes);
        while (config__next_item(&at, text, sizeof text)) {
            if (subnet_parse(text, &item.subnet) == 0) {
                add(all, item);
            }
        }
    }
}

/* The query returns network IDs and listen addresses. */
static int add_listen_addresses(struct sql *sql, struct external_subnets *all, const char *query, enum external_use use,
                                struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, query, "");
    while (sql_next(rows)) {
        struct external_subnet item = {.use = use, .owner = sql_int(rows, 0)};
        if (is_on_uplink(all, item.owner) && address_parse(sql_text(rows, 1), &item.subnet) == 0) {
            add(all, item);
        }
    }
    return sql_done(rows, err);
}

static int add_nic_routes(struct sql *sql, struct external_subnets *all, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT network_id, id, options FROM networks_addresses"
                                      " WHERE options <> '{}' AND granted AND instr(options, '.routes.external')",
                                      "");
    while (sql_next(rows)) {
        const struct external_subnet item = {.use = USE_ROUTE, .owner = sql_int(rows, 0), .nic = sql_int(rows, 1)};
        if (is_on_uplink(all, item.owner)) {
            const struct settings options = ovn_nic_options_read(sql_text(rows, 2), all->arena);
            add_routes(all, item, &options);
        }
    }
    return sql_done(rows, err);
}

/* `out` has its uplink and its routers, at least one. */
static int load_items(struct sql *sql, struct external_subnets *out, struct error *err)
{
    covey_assert(out->router_count > 0);
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        add(out, (struct external_subnet){out->uplink.gateway[family], USE_ROUTER, out->uplink.id});
    }
    for (size_t i = 0; i < out->router_count; i++) {
        add_own_keys(out, &out->routers[i]);
    }
    if (add_listen_addresses(sql, out, "SELECT network_id, listen_address FROM networks_forwards", USE_FORWARD, err) !=
            STATUS_OK ||
        add_listen_addresses(sql, out, "SELECT network_id, listen_address FROM networks_load_balancers", USE_BALANCER,
                             err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_nic_routes(sql, out, err);
}

int external_subnets_load(struct sql *sql, const struct ovn_network *networks, size_t count, struct arena *arena,
                          struct external_subnets *out, struct error *err)
{
    covey_assert(count > 0);
    *out = (struct external_subnets){
        .arena = arena, .uplink = networks[0].uplink, .networks = networks, .network_count = count};
    if (ovn_routers_on_uplink(sql, out->uplink.name, arena, &out->routers, &out->router_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_items(sql, out, err);
}

/* Two subnets either nest or are disjoint, so in this order each is directly followed by all that it contains. */
static int compare_items(const void *left, const void *right)
{
    const struct subnet *a = &((const struct external_subnet *)left)->subnet;
    const struct subnet *b = &((const struct external_subnet *)right)->subnet;
    if (a->family != b->family) {
        return a->family - b->family;
    }
    const int order = memcmp(a->address, b->address, sizeof a->address);
    return order != 0 ? order : (int)a->prefix - (int)b->prefix;
}

static void sort_items(struct external_subnets *all)
{
    if (all->count > 0) {
        qsort(all->items, all->count, sizeof *all->items, compare_items);
    }
}

/* ---- free addresses ---- */

/* Moves the address past the end of a subnet that contains it. Returns false if no address follows. */
static bool skip_subnet(struct subnet *address, const struct subnet *subnet)
{
    struct subnet last;
    subnet_nth(subnet, -1, &last);
    subnet_nth(&last, 1, address);
    return memcmp(address->address, last.address, sizeof last.address) > 0;
}

static bool find_free_in_range(const struct external_subnets *all, struct subnet *address, const struct subnet *last)
{
    const struct subnet *gateway = &all->uplink.gateway[family_of(address)];
    if (!subnet_usable(gateway, address) && !skip_subnet(address, address)) {
        return false;
    }
    for (size_t i = 0; i < all->count; i++) {
        if (subnet_contains(&all->items[i].subnet, address) && !skip_subnet(address, &all->items[i].subnet)) {
            return false;
        }
    }
    return memcmp(address->address, last->address, sizeof last->address) <= 0 && subnet_usable(gateway, address);
}

bool external_subnets_find_free(struct external_subnets *all, const char *ranges, struct subnet *out)
{
    struct subnet last;
    sort_items(all);
    while (range_list_next(&ranges, out, &last)) {
        if (find_free_in_range(all, out, &last)) {
            return true;
        }
    }
    return false;
}

/* ---- validation ---- */

/* The items of the list are subnets, each preceded by "UPLINK:" unless `uplink` is NULL. */
static bool list_contains(const char *list, const char *uplink, const struct subnet *wanted)
{
    char item[2 * SUBNET_TEXT_MAX];
    const size_t skip = uplink != NULL ? strlen(uplink) + 1 : 0;
    while (config__next_item(&list, item, sizeof item)) {
        struct subnet allowed;
        if ((uplink == NULL || (str_prefix(item, uplink) && item[skip - 1] == ':')) &&
            subnet_parse(item + skip, &allowed) == 0 && subnet_contains(&allowed, wanted)) {
            return true;
        }
    }
    return false;
}

static int check_allowed(const struct external_subnet *item, const struct restrictions *restrictions, struct error *err)
{
    const struct ovn_uplink *uplink = &item->network->uplink;
    const size_t family = family_of(&item->subnet);
    const unsigned prefix_min = family == FAMILY_IPV4 ? L2PROXY_PREFIX_MIN_IPV4 : L2PROXY_PREFIX_MIN_IPV6;
    const char *subnets = restriction_value(restrictions, "restricted.networks.subnets");
    char text[SUBNET_TEXT_MAX];
    subnet_text(&item->subnet, true, text);
    if (uplink->id == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "External address \"%s\" needs an uplink, but the network has network=" OVN_NO_UPLINK, text);
    }
    if (item->use == USE_NAT && !uplink->routed) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Cannot specify \"%s\" when uplink ovn.ingress_mode is not \"routed\"",
                         family_keys[family].nat_address);
    }
    if (item->use == USE_ROUTE && !uplink->routed && item->subnet.prefix < prefix_min) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "External route \"%s\" is too large. Maximum size for %s external route is /%u", text,
                         family == FAMILY_IPV4 ? "IPv4" : "IPv6", prefix_min);
    }
    if (*subnets != '\0' && !list_contains(subnets, uplink->name, &item->subnet)) {
        return error_because(err, CAUSE_RESTRICTED, STATUS_INVALID_ARGUMENT,
                             "Project doesn't contain \"%s\" in its restricted uplink subnets", text);
    }
    if (!list_contains(settings_get(&uplink->config, family_keys[family].routes), NULL, &item->subnet)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Uplink network doesn't contain \"%s\" in its routes", text);
    }
    return STATUS_OK;
}

static bool is_listener(const struct external_subnet *item)
{
    return item->use == USE_FORWARD || item->use == USE_BALANCER;
}

/* Whether two overlapping subnets can exist together. */
static bool may_overlap(const struct ovn_uplink *uplink, const struct external_subnet *a,
                        const struct external_subnet *b)
{
    const enum external_use first = a->use < b->use ? a->use : b->use;
    const bool has_route = a->use == USE_ROUTE || b->use == USE_ROUTE;
    if (a->owner == b->owner && (first == USE_NAT || (first < USE_NAT && !has_route))) {
        return true; /* A network's NAT and listen addresses may be its router's, or lie in its own subnet. */
    }
    return uplink->routed && network_flag(&uplink->config, family_keys[family_of(&a->subnet)].anycast) &&
           first != USE_ROUTER && !is_listener(a) && !is_listener(b);
}

static int refuse_overlap(const struct external_subnet *item, struct error *err)
{
    static const char *const titles[] = {
        [USE_ROUTER] = "Router address",
        [USE_SUBNET] = "External subnet",
        [USE_NAT] = "NAT address",
        [USE_ROUTE] = "External subnet",
        [USE_FORWARD] = "Forward listen address",
        [USE_BALANCER] = "Load balancer listen address",
    };
    char text[SUBNET_TEXT_MAX];
    subnet_text(&item->subnet, item->use != USE_ROUTER && item->use != USE_NAT, text);
    return error_set(err, STATUS_INVALID_ARGUMENT, "%s \"%s\" overlaps with another OVN network or NIC",
                     titles[item->use], text);
}

/* Validates the items that are marked, and sets *refused to the one that fails. */
static int check_items(struct sql *sql, struct external_subnets *all, const struct external_subnet **refused,
                       struct error *err)
{
    struct restrictions restrictions = {0};
    int64_t project = 0;
    sort_items(all);
    for (size_t i = 0; i < all->count; i++) {
        const struct external_subnet *item = *refused = &all->items[i];
        if (!item->checked || item->use == USE_ROUTER || item->network == NULL) {
            continue;
        }
        if ((item->network->project_id != project &&
             restrictions_load(sql, item->network->project_id, &restrictions, all->arena, err) != STATUS_OK) ||
            check_allowed(item, &restrictions, err) != STATUS_OK) {
            return (int)err->code;
        }
        project = item->network->project_id;
    }
    for (size_t i = 0; i < all->count; i++) {
        const struct external_subnet *outer = &all->items[i];
        for (size_t k = i + 1; k < all->count && subnet_contains(&outer->subnet, &all->items[k].subnet); k++) {
            const struct external_subnet *inner = &all->items[k];
            if ((outer->checked || inner->checked) && !may_overlap(&all->uplink, outer, inner)) {
                *refused = outer->checked ? outer : inner;
                return refuse_overlap(*refused, err);
            }
        }
    }
    return STATUS_OK;
}

int external_subnets_check(struct sql *sql, struct external_subnets *all, bool names_network, struct error *err)
{
    const struct external_subnet *refused = NULL;
    for (size_t i = 0; i < all->count; i++) {
        all->items[i].checked = all->items[i].network != NULL;
    }
    const int status = check_items(sql, all, &refused, err);
    if (status == STATUS_OK || !names_network || refused == NULL || refused->network == NULL) {
        return status;
    }
    return error_prefix(err, "Network \"%s\" in project \"%s\"", refused->network->name, refused->network->project);
}

/* ---- additions ---- */

static int load_for_network(struct sql *sql, int64_t id, struct arena *arena, struct external_subnets *out,
                            struct error *err)
{
    struct ovn_network *network = arena_alloc(arena, sizeof *network);
    *out = (struct external_subnets){.arena = arena};
    if (ovn_network_load(sql, id, arena, network, err) != STATUS_OK) {
        return (int)err->code;
    }
    return external_subnets_load(sql, network, 1, arena, out, err);
}

/* Leaves out->router_count 0 if no OVN network has this uplink. */
static int load_for_uplink(struct sql *sql, const char *name, struct arena *arena, struct external_subnets *out,
                           struct error *err)
{
    *out = (struct external_subnets){.arena = arena};
    const int status = ovn_routers_on_uplink(sql, name, arena, &out->routers, &out->router_count, err);
    if (status != STATUS_OK || out->router_count == 0) {
        return status;
    }
    if (ovn_uplink_load(sql, name, arena, &out->uplink, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_items(sql, out, err);
}

static int check_listener(struct sql *sql, struct external_subnets *all, int64_t network_id,
                          const struct subnet *address, enum external_use use, struct error *err)
{
    const struct external_subnet *refused = NULL;
    add(all, (struct external_subnet){*address, use, network_id, .checked = true});
    return check_items(sql, all, &refused, err);
}

int ovn_check_listen_address(struct sql *sql, const struct stored_network *network, const struct subnet *address,
                             struct arena *arena, struct error *err)
{
    struct external_subnets all;
    if (load_for_network(sql, network->row.id, arena, &all, err) != STATUS_OK ||
        check_listener(sql, &all, network->row.id, address, USE_BALANCER, err) != STATUS_OK) {
        return (int)err->code;
    }
    return address_check_listener(sql, network, address, err);
}

int external_check_forward(struct sql *sql, const struct stored_network *network, const struct subnet *address,
                           struct arena *arena, struct error *err)
{
    struct external_subnets all;
    const int status = network->driver->logical ? load_for_network(sql, network->row.id, arena, &all, err)
                                                : load_for_uplink(sql, network->row.name, arena, &all, err);
    if (status != STATUS_OK ||
        (all.router_count > 0 && check_listener(sql, &all, network->row.id, address, USE_FORWARD, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return address_check_listener(sql, network, address, err);
}

int external_check_routes(struct sql *sql, int64_t network_id, int64_t nic, const struct settings *options,
                          struct arena *arena, struct error *err)
{
    const struct external_subnet *refused = NULL;
    struct external_subnets all;
    if (settings_get(options, family_keys[FAMILY_IPV4].external_routes) == NULL &&
        settings_get(options, family_keys[FAMILY_IPV6].external_routes) == NULL) {
        return STATUS_OK;
    }
    if (load_for_network(sql, network_id, arena, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    size_t kept = 0;
    for (size_t i = 0; i < all.count; i++) {
        if (all.items[i].use != USE_ROUTE || (all.items[i].nic != nic && nic != EXTERNAL_ANY_NIC)) {
            all.items[kept++] = all.items[i];
        }
    }
    all.count = kept;
    const struct external_subnet route = {.use = USE_ROUTE, .owner = network_id, .checked = true};
    add_routes(&all, route, options);
    return check_items(sql, &all, &refused, err);
}
