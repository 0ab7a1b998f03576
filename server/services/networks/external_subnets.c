/* See external_subnets.h. */
#include "external_subnets.h"

#include "server/agent/system/specs.h"
#include "server/core/base/restrictions.h"

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

/* With l2proxy, OVN needs a NAT rule for every address of an external route. */
enum { L2PROXY_PREFIX_MIN_IPV4 = 26, L2PROXY_PREFIX_MIN_IPV6 = 122 };

enum external_use { USE_ROUTER, USE_SUBNET, USE_NAT, USE_FORWARD, USE_BALANCER, USE_ROUTE };

struct external_subnet {
    struct subnet subnet; /* without host bits */
    enum external_use use;
    const struct ovn_network *network; /* NULL for the uplink's own gateway and forwards */
    int64_t nic;                       /* for USE_ROUTE */
    bool checked;                      /* it is being validated; the others are known to be valid */
};

static size_t family_of(const struct subnet *subnet)
{
    return subnet->family == AF_INET ? FAMILY_IPV4 : FAMILY_IPV6;
}

static const struct ovn_uplink *uplink_of(const struct external_subnets *all)
{
    return &all->networks[0].uplink;
}

/* ---- loading ---- */

static void add(struct external_subnets *all, struct external_subnet item)
{
    subnet_network(&item.subnet, &item.subnet);
    all->items = arena_grow(all->arena, all->items, all->count, sizeof *all->items);
    all->items[all->count++] = item;
}

void external_subnets_add_router(struct external_subnets *all, const struct ovn_network *network,
                                 const struct subnet *address)
{
    struct external_subnet item = {.subnet = *address, .use = USE_ROUTER, .network = network};
    item.subnet.prefix = address->family == AF_INET ? 32 : 128;
    if (address->family != 0) {
        add(all, item);
    }
}

static void add_own_keys(struct external_subnets *all, const struct ovn_network *network)
{
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const char *nat_address = settings_get(&network->config, family_keys[family].nat_address);
        struct external_subnet nat = {.use = USE_NAT, .network = network};
        external_subnets_add_router(all, network, &network->external[family]);
        if (network->internal[family].family != 0 && !network_flag(&network->config, family_keys[family].nat)) {
            add(all, (struct external_subnet){network->internal[family], USE_SUBNET, network});
        }
        if (nat_address != NULL && address_parse(nat_address, &nat.subnet) == 0) {
            add(all, nat);
        }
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

static int compare_network_id(const void *key, const void *element)
{
    const int64_t a = *(const int64_t *)key;
    const int64_t b = ((const struct ovn_network *)element)->id;
    return (a > b) - (a < b);
}

/* Returns NULL for a network that has another uplink. */
static const struct ovn_network *find_network(const struct external_subnets *all, int64_t id)
{
    return bsearch(&id, all->networks, all->network_count, sizeof *all->networks, compare_network_id);
}

/* The query returns network IDs and listen addresses. */
static int add_listen_addresses(struct sql *sql, struct external_subnets *all, const char *query, enum external_use use,
                                struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, query, "");
    while (sql_next(rows)) {
        struct external_subnet item = {.use = use, .network = find_network(all, sql_int(rows, 0))};
        if ((item.network != NULL || sql_int(rows, 0) == uplink_of(all)->id) &&
            address_parse(sql_text(rows, 1), &item.subnet) == 0) {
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
        const struct external_subnet item = {
            .use = USE_ROUTE, .network = find_network(all, sql_int(rows, 0)), .nic = sql_int(rows, 1)};
        if (item.network != NULL) {
            const struct settings options = ovn_nic_options_read(sql_text(rows, 2), all->arena);
            add_routes(all, item, &options);
        }
    }
    return sql_done(rows, err);
}

int external_subnets_load(struct sql *sql, const struct ovn_network *networks, size_t count, struct arena *arena,
                          struct external_subnets *out, struct error *err)
{
    bool has_balancers = false;
    covey_assert(count > 0);
    *out = (struct external_subnets){.arena = arena, .networks = networks, .network_count = count};
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        external_subnets_add_router(out, NULL, &uplink_of(out)->gateway[family]);
    }
    for (size_t i = 0; i < count; i++) {
        add_own_keys(out, &networks[i]);
    }
    if (add_listen_addresses(sql, out, "SELECT network_id, listen_address FROM networks_forwards", USE_FORWARD, err) !=
            STATUS_OK ||
        network_table_exists(sql, "networks_load_balancers", &has_balancers, err) != STATUS_OK ||
        (has_balancers &&
         add_listen_addresses(sql, out, "SELECT network_id, listen_address FROM networks_load_balancers", USE_BALANCER,
                              err) != STATUS_OK)) {
        return (int)err->code;
    }
    return add_nic_routes(sql, out, err);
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
    const struct subnet *gateway = &uplink_of(all)->gateway[family_of(address)];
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
        return error_set(err, STATUS_INVALID_ARGUMENT,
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
    if (a->network == b->network && (first == USE_NAT || (first < USE_NAT && !has_route))) {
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
            if ((outer->checked || inner->checked) && !may_overlap(uplink_of(all), outer, inner)) {
                *refused = outer->checked ? outer : inner;
                return refuse_overlap(*refused, err);
            }
        }
    }
    return STATUS_OK;
}

int external_subnets_check(struct sql *sql, struct external_subnets *all, const struct ovn_network *network,
                           struct error *err)
{
    const struct external_subnet *refused = NULL;
    for (size_t i = 0; i < all->count; i++) {
        struct external_subnet *item = &all->items[i];
        item->checked = network != NULL ? item->network == network : item->network != NULL;
    }
    const int status = check_items(sql, all, &refused, err);
    if (status == STATUS_OK || network != NULL || refused == NULL || refused->network == NULL) {
        return status;
    }
    return error_prefix(err, "Network \"%s\" in project \"%s\"", refused->network->name, refused->network->project);
}

/* ---- additions ---- */

/* Leaves out->network_count 0 if no OVN network has this uplink. */
static int load_uplink(struct sql *sql, const char *uplink, struct arena *arena, struct external_subnets *out,
                       struct error *err)
{
    struct ovn_network *networks = NULL;
    size_t count = 0;
    *out = (struct external_subnets){.arena = arena};
    if (ovn_networks_on_uplink(sql, uplink, arena, &networks, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return count > 0 ? external_subnets_load(sql, networks, count, arena, out, err) : STATUS_OK;
}

static int load_uplink_of(struct sql *sql, int64_t network_id, struct arena *arena, struct external_subnets *out,
                          struct error *err)
{
    struct ovn_network network;
    *out = (struct external_subnets){.arena = arena};
    if (ovn_network_load(sql, network_id, arena, &network, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_uplink(sql, network.uplink.name, arena, out, err);
}

static int check_listener(struct sql *sql, struct external_subnets *all, int64_t network_id,
                          const struct subnet *address, enum external_use use, struct error *err)
{
    const struct external_subnet *refused = NULL;
    if (all->network_count == 0) {
        return STATUS_OK;
    }
    add(all, (struct external_subnet){*address, use, find_network(all, network_id), .checked = true});
    return check_items(sql, all, &refused, err);
}

int ovn_check_listen_address(struct sql *sql, int64_t network_id, const struct subnet *address, struct arena *arena,
                             struct error *err)
{
    struct external_subnets all;
    if (load_uplink_of(sql, network_id, arena, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_listener(sql, &all, network_id, address, USE_BALANCER, err);
}

int external_check_forward(struct sql *sql, const struct stored_network *network, const struct subnet *address,
                           struct arena *arena, struct error *err)
{
    struct external_subnets all;
    const char *uplink = network->driver->logical ? settings_get(&network->config, "network") : network->row.name;
    if (load_uplink(sql, uplink, arena, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_listener(sql, &all, network->row.id, address, USE_FORWARD, err);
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
    const int status = load_uplink_of(sql, network_id, arena, &all, err);
    if (status != STATUS_OK || all.network_count == 0) {
        return status;
    }
    size_t kept = 0;
    for (size_t i = 0; i < all.count; i++) {
        if (all.items[i].use != USE_ROUTE || (all.items[i].nic != nic && nic != EXTERNAL_ANY_NIC)) {
            all.items[kept++] = all.items[i];
        }
    }
    all.count = kept;
    const struct external_subnet route = {.use = USE_ROUTE, .network = find_network(&all, network_id), .checked = true};
    add_routes(&all, route, options);
    return check_items(sql, &all, &refused, err);
}
