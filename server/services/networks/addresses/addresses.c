/* See addresses.h. Every change of a NIC's row is also reported: for an overlay in networks_changes, and for an OVN
 * network to server/services/ovn. */
#include "addresses.h"

#include "address_users.h"
#include "external_subnets.h"
#include "nic_routes.h"
#include "server/services/networks/delivery/overlay.h"
#include "server/services/ovn/ovn.h"
#include "targets.h"

#include "proto/core/cleanup.h"
#include <ctype.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* The addresses of one network. */
struct address_space {
    int64_t id;
    const char *name;
    const struct settings *config;
    bool is_ovn, has_ipv4, has_ipv6;
    struct subnet ipv4, ipv6; /* the gateway's addresses */
    struct dhcp_pool pool;    /* empty without DHCP */
    uint32_t probe;           /* the source of OVN's health checks, which is not allocated; else 0 */
    int64_t instance;         /* may have the addresses that are reserved for it; 0 if there is none */
};

static bool parse_gateway(const struct settings *config, const char *key, struct subnet *out)
{
    const char *value = settings_get(config, key);
    return value != NULL && subnet_parse(value, out) == 0;
}

/* `network` must outlive the result. */
static void space_init(struct address_space *space, const struct stored_network *network)
{
    const struct settings *config = &network->config;
    *space = (struct address_space){
        .id = network->row.id, .name = network->row.name, .config = config, .is_ovn = network->driver->logical};
    space->has_ipv4 = parse_gateway(config, "ipv4.address", &space->ipv4);
    space->has_ipv6 = parse_gateway(config, "ipv6.address", &space->ipv6);
    if (space->has_ipv4 && network_flag(config, "ipv4.dhcp")) {
        dhcp_pool_init(&space->pool, &space->ipv4, settings_get(config, "ipv4.dhcp.ranges"));
    }
    if (space->is_ovn && space->has_ipv4 && space->ipv4.prefix < 30) { /* A /30 cannot spare an address. */
        const struct subnet probe = ovn_probe_source(&space->ipv4);
        space->probe = ipv4_number(&probe);
    }
}

/* A row of networks_addresses. Addresses that it lacks are 0 and "". */
struct address_row {
    int64_t id, network, location;
    const char *device, *name, *hwaddr, *fixed_ipv4, *fixed_ipv6, *ipv6;
    uint32_t ipv4;
    bool granted, is_ovn;
    const char *options; /* NULL unless it was read; only the NICs of OVN networks have the column */
};

/* On an overlay, the name of an instance outside the default project begins with the project's ID. */
static const char *instance_name(const struct address_row *row)
{
    return strchr(row->name, '_') != NULL ? strchr(row->name, '_') + 1 : row->name;
}

struct address_rows {
    struct address_row *items;
    size_t count;
};

#define SELECT_ROWS                                                                                                    \
    "SELECT id, network_id, location, device, name, hwaddr, fixed_ipv4, fixed_ipv6, ipv6, ipv4, granted,"              \
    " (SELECT type FROM networks WHERE networks.id = network_id) FROM networks_addresses"

static int read_rows(struct sql_stmt *query, struct arena *arena, struct address_rows *out, struct error *err)
{
    while (sql_next(query)) {
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = (struct address_row){.id = sql_int(query, 0),
                                                        .network = sql_int(query, 1),
                                                        .location = sql_int(query, 2),
                                                        .device = arena_strdup(arena, sql_text(query, 3)),
                                                        .name = arena_strdup(arena, sql_text(query, 4)),
                                                        .hwaddr = arena_strdup(arena, sql_text(query, 5)),
                                                        .fixed_ipv4 = arena_strdup(arena, sql_text(query, 6)),
                                                        .fixed_ipv6 = arena_strdup(arena, sql_text(query, 7)),
                                                        .ipv6 = arena_strdup(arena, sql_text(query, 8)),
                                                        .ipv4 = (uint32_t)sql_int(query, 9),
                                                        .granted = sql_int(query, 10) != 0,
                                                        .is_ovn = sql_int(query, 11) == NETWORK_OVN};
    }
    return sql_done(query, err);
}

static int record_change(struct sql *sql, const struct address_row *row, struct error *err)
{
    int64_t serial = 0;
    if (row->is_ovn) {
        ovn_nic_changed(row->network, row->id);
        return STATUS_OK;
    }
    if (sql_get_int(sql, &serial, err,
                    "SELECT coalesce(max(serial), 0) + 1 FROM networks_changes WHERE network_id = ?1", "i",
                    row->network) != STATUS_OK ||
        sql_exec(sql, err, "INSERT INTO networks_changes (network_id, serial, address_id) VALUES (?1, ?2, ?3)", "iii",
                 row->network, serial, row->id) != STATUS_OK) {
        return (int)err->code;
    }
    overlay_changed(row->network);
    return sql_exec(sql, err, "DELETE FROM networks_changes WHERE network_id = ?1 AND serial <= ?2", "ii", row->network,
                    serial - OVERLAY_CHANGES_MAX);
}

/* Writes a NIC's row. An ID of 0 inserts it for `instance`. */
static int write_row(struct sql *sql, int64_t instance, struct address_row *row, struct error *err)
{
    if (row->id == 0) {
        if (sql_exec(sql, err, "INSERT INTO networks_addresses (network_id, instance_id, device) VALUES (?1, ?2, ?3)",
                     "iis", row->network, instance, row->device) != STATUS_OK) {
            return (int)err->code;
        }
        row->id = sql_last_id(sql);
    }
    if (sql_exec(sql, err,
                 "UPDATE networks_addresses SET location = ?2, name = ?3, hwaddr = ?4, fixed_ipv4 = ?5,"
                 " fixed_ipv6 = ?6, granted = ?7, ipv4 = nullif(?8, 0), ipv6 = nullif(?9, '') WHERE id = ?1",
                 "iissssiis", row->id, row->location, row->name, row->hwaddr, row->fixed_ipv4, row->fixed_ipv6,
                 (int64_t)row->granted, (int64_t)row->ipv4, row->ipv6) != STATUS_OK ||
        (row->options != NULL && sql_exec(sql, err, "UPDATE networks_addresses SET options = ?2 WHERE id = ?1", "is",
                                          row->id, row->options) != STATUS_OK)) {
        return (int)err->code;
    }
    return record_change(sql, row, err);
}

/* ---- free addresses ---- */

static bool is_assignable(const struct address_space *space, const struct subnet *address)
{
    const bool ipv6 = address->prefix > 32;
    const struct subnet *gateway = ipv6 ? &space->ipv6 : &space->ipv4;
    return (ipv6 ? space->has_ipv6 : space->has_ipv4) && subnet_contains(gateway, address) &&
           subnet_usable(gateway, address) && memcmp(gateway->address, address->address, sizeof address->address) != 0;
}

static bool is_assignable_ipv4(const struct address_space *space, uint32_t number)
{
    char text[SUBNET_TEXT_MAX];
    struct subnet address;
    ipv4_text(number, text);
    return address_parse(text, &address) == 0 && is_assignable(space, &address) &&
           !str_eq(text, network_setting(space->config, "ipv4.dhcp.gateway"));
}

static int is_free_ipv4(struct sql *sql, const struct address_space *space, uint32_t number, bool *is_free,
                        struct error *err)
{
    int64_t holders = 0;
    const int status =
        sql_get_int(sql, &holders, err, "SELECT count(*) FROM networks_addresses WHERE network_id = ?1 AND ipv4 = ?2",
                    "ii", space->id, (int64_t)number);
    *is_free = holders == 0 && number != space->probe && is_assignable_ipv4(space, number);
    if (status != STATUS_OK || !*is_free) {
        return status;
    }
    char text[SUBNET_TEXT_MAX];
    struct subnet address;
    bool listens = false;
    bool routed = false;
    ipv4_text(number, text);
    address_parse(text, &address);
    if (sql_get_int(sql, &holders, err,
                    "SELECT count(*) FROM instances_reserved_addresses WHERE address = ?1 AND network_id = ?2"
                    " AND instance_id <> ?3",
                    "sii", text, space->id, space->instance) != STATUS_OK ||
        address_has_listener(sql, space->id, &address, &listens, err) != STATUS_OK ||
        (space->is_ovn && nic_routes_find(sql, space->id, 0, &address, &routed, err) != STATUS_OK)) {
        return (int)err->code;
    }
    *is_free = holders == 0 && !listens && !routed;
    return STATUS_OK;
}

/* A random start keeps the search short, and avoids an address that neighbours still have in their ARP caches. */
static int allocate_for_nic(struct sql *sql, const struct address_space *space, uint32_t *out, struct error *err)
{
    const uint64_t start = random_u32();
    for (uint64_t step = 0; step < space->pool.size; step++) {
        bool is_free = false;
        *out = dhcp_pool_at(&space->pool, (start + step) % space->pool.size);
        const int status = is_free_ipv4(sql, space, *out, &is_free, err);
        if (status != STATUS_OK || is_free) {
            return status;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Network \"%s\" has no free IPv4 address", space->name);
}

/* Members take addresses from the end of the subnet, where users rarely put fixed ones. */
static int allocate_for_member(struct sql *sql, const struct address_space *space, uint32_t *out, struct error *err)
{
    struct dhcp_pool subnet;
    dhcp_pool_init(&subnet, &space->ipv4, NULL);
    for (uint64_t position = subnet.size; position > 0; position--) {
        bool is_free = false;
        *out = dhcp_pool_at(&subnet, position - 1);
        const int status = is_free_ipv4(sql, space, *out, &is_free, err);
        if (status != STATUS_OK || is_free) {
            return status;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "ipv4.address of network \"%s\" has too few free addresses: each member needs one", space->name);
}

/* ---- one NIC ---- */

static bool wants_dynamic_ipv4(const struct address_space *space, const struct address_row *row)
{
    return *row->fixed_ipv4 == '\0' && space->pool.size > 0;
}

/* OVN's port security would cut a running instance off at once, so a NIC there keeps its address outside new ranges. */
static bool may_keep_ipv4(const struct address_space *space, uint32_t number)
{
    return (space->is_ovn ? number != space->probe : dhcp_pool_contains(&space->pool, number)) &&
           is_assignable_ipv4(space, number);
}

/* Sets the addresses that need no search: fixed ones, the IPv6 address, and a dynamic one that remains valid. */
static void derive_addresses(const struct address_space *space, struct address_row *row, struct arena *arena)
{
    struct subnet fixed;
    if (address_parse(row->fixed_ipv4, &fixed) == 0) {
        row->ipv4 = ipv4_number(&fixed);
    } else if (!wants_dynamic_ipv4(space, row) || !may_keep_ipv4(space, row->ipv4)) {
        row->ipv4 = 0;
    }
    row->ipv6 = str_eq(row->fixed_ipv6, "none") ? "" : row->fixed_ipv6;
    if (*row->fixed_ipv6 == '\0' && space->has_ipv6) {
        char text[SUBNET_TEXT_MAX];
        ipv6_from_hwaddr(&space->ipv6, row->hwaddr, text);
        row->ipv6 = arena_strdup(arena, text);
    }
}

static int check_fixed_address(const struct address_space *space, const char *text, struct error *err)
{
    struct subnet address;
    if (address_parse(text, &address) != 0 || !(address.prefix > 32 ? space->has_ipv6 : space->has_ipv4) ||
        is_assignable(space, &address)) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Device IP address \"%s\" not within network \"%s\" subnet", text,
                     space->name);
}

static int check_router_hwaddr(struct sql *sql, const struct address_space *space, const char *hwaddr,
                               struct error *err)
{
    struct ovn_network network;
    struct arena arena;
    arena_init(&arena);
    int status = ovn_network_load(sql, space->id, &arena, &network, err);
    if (status == STATUS_OK && strcasecmp(network.hwaddr, hwaddr) == 0) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "MAC address \"%s\" is that of the network's router", hwaddr);
    }
    arena_clear(&arena);
    return status;
}

/* A switch cannot forward to a multicast or all-zero address. The prefix is that of member_hwaddr(). */
static int check_hwaddr(struct sql *sql, const struct address_space *space, const char *hwaddr, struct error *err)
{
    char member_prefix[sizeof "0a:00:00:"];
    snprintf(member_prefix, sizeof member_prefix, "0a:%02x:%02x:", (unsigned)(space->id >> 8 & 0xff),
             (unsigned)(space->id & 0xff));
    if ((strtoul(hwaddr, NULL, 16) & 1) != 0 || hwaddr[strspn(hwaddr, "0:")] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "MAC address \"%s\" is a multicast or all-zero address", hwaddr);
    }
    if (space->is_ovn) {
        return check_router_hwaddr(sql, space, hwaddr, err);
    }
    if (str_prefix(hwaddr, member_prefix)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "MAC address \"%s\" is reserved for cluster members", hwaddr);
    }
    return STATUS_OK;
}

static int check_routes(struct sql *sql, const struct address_row *row, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const struct settings options = ovn_nic_options_read(row->options, &arena);
    return external_check_routes(sql, row->network, row->id, &options, &arena, err);
}

/* Looks for other rows that hold something of `row`, and returns INVALID_ARGUMENT for the first. Fields that have the
 * same value in `tolerated` (may be NULL) are skipped. */
static int check_conflicts(struct sql *sql, const struct address_space *space, const struct address_row *row,
                           const struct address_row *tolerated, struct error *err)
{
#define HOLDERS(condition)                                                                                             \
    "SELECT max(node_id IS NOT NULL) + 1 FROM networks_addresses"                                                      \
    " WHERE network_id = ?1 AND id <> ?2 AND granted AND " condition
    const struct address_row none = {0};
    const struct address_row *old = tolerated != NULL ? tolerated : &none;
    const bool named = !str_eq(network_setting(space->config, "dns.mode"), "none");
    char ipv4[16];
    snprintf(ipv4, sizeof ipv4, "%u", row->ipv4);
    const struct {
        const char *query, *value, *what, *shown;
        bool skip;
    } checks[] = {
        {HOLDERS("name = ?3"), row->name, NULL, row->name, !named || str_eq(old->name, row->name)},
        {HOLDERS("hwaddr = ?3"), row->hwaddr, "MAC", row->hwaddr, str_eq(old->hwaddr, row->hwaddr)},
        {HOLDERS("ipv4 = ?3"), ipv4, "IP", row->fixed_ipv4, str_eq(old->fixed_ipv4, row->fixed_ipv4)},
        {HOLDERS("ipv6 = ?3"), row->ipv6, "IP", row->ipv6,
         tolerated != NULL && str_eq(old->fixed_ipv6, row->fixed_ipv6)},
    };
#undef HOLDERS
    if (!str_eq(old->hwaddr, row->hwaddr) && check_hwaddr(sql, space, row->hwaddr, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(checks); i++) {
        enum { NOBODY, NIC, MEMBER };
        int64_t holder = NOBODY;
        if (!checks[i].skip &&
            sql_get_int(sql, &holder, err, checks[i].query, "iis", space->id, row->id, checks[i].value) != STATUS_OK) {
            return (int)err->code;
        }
        if (holder != NOBODY && checks[i].what == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Instance DNS name \"%s\" already used on network",
                             instance_name(row));
        }
        if (holder != NOBODY) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s address \"%s\" %s", checks[i].what, checks[i].shown,
                             holder == NIC ? "already defined on another NIC" : "is used by a cluster member");
        }
    }
    if ((row->is_ovn && !str_eq(old->options, row->options) && check_routes(sql, row, err) != STATUS_OK) ||
        (!str_eq(old->fixed_ipv4, row->fixed_ipv4) && check_fixed_address(space, row->fixed_ipv4, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return str_eq(old->fixed_ipv6, row->fixed_ipv6) ? STATUS_OK : check_fixed_address(space, row->fixed_ipv6, err);
}

/* Completes the addresses of `row`, or returns INVALID_ARGUMENT with the reason why it cannot have them. */
static int grant_addresses(struct sql *sql, const struct address_space *space, struct address_row *row,
                           struct error *err)
{
    if (check_conflicts(sql, space, row, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return row->ipv4 == 0 && wants_dynamic_ipv4(space, row) ? allocate_for_nic(sql, space, &row->ipv4, err) : STATUS_OK;
}

static const char *lower_case(const char *text, struct arena *arena)
{
    char *copy = arena_strdup(arena, text);
    for (char *c = copy; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return copy;
}

static const char *canonical_option(const char *option, struct arena *arena)
{
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    if (option == NULL || address_parse(option, &address) != 0) {
        return option != NULL ? "none" : "";
    }
    subnet_text(&address, false, text);
    return arena_strdup(arena, text);
}

static bool requests_the_same(const struct address_row *a, const struct address_row *b)
{
    return str_eq(a->name, b->name) && str_eq(a->hwaddr, b->hwaddr) && str_eq(a->fixed_ipv4, b->fixed_ipv4) &&
           str_eq(a->fixed_ipv6, b->fixed_ipv6) && (!a->is_ovn || str_eq(a->options, b->options));
}

static int check_capacity(struct sql *sql, const struct address_space *space, struct error *err)
{
    /* Each row of an overlay was inserted by a change, so the rows need no counting while there were fewer changes. */
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT coalesce(max(serial), 0) FROM networks_changes WHERE network_id = ?1",
                    "i", space->id) != STATUS_OK ||
        ((space->is_ovn || count >= NETWORK_NICS_MAX) &&
         sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_addresses WHERE network_id = ?1 AND hwaddr <> ''",
                     "i", space->id) != STATUS_OK)) {
        return (int)err->code;
    }
    if (count >= NETWORK_NICS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Network \"%s\" already has the maximum of %d NICs",
                         space->name, NETWORK_NICS_MAX);
    }
    return STATUS_OK;
}

static int check_virtual_addresses(struct sql *sql, const struct address_row *row, const struct address_row *old,
                                   struct arena *arena, struct error *err)
{
    const char *const fixed[] = {row->fixed_ipv4, row->fixed_ipv6};
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const bool stays =
            old != NULL && str_eq(fixed[family], family == FAMILY_IPV4 ? old->fixed_ipv4 : old->fixed_ipv6);
        struct subnet address;
        bool routed = false;
        if (!stays && address_parse(fixed[family], &address) == 0 &&
            nic_routes_find(sql, row->network, row->id, &address, &routed, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (routed) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "IP address \"%s\" is routed to another NIC", fixed[family]);
        }
    }
    return nic_routes_check(sql, row->network, row->id, old != NULL ? old->options : "{}", row->options, arena, err);
}

/* `old` is the NIC's stored row; NULL if it has none. */
static int store_nic(struct sql *sql, const struct instance_nics *instance, const struct nic_request *nic,
                     const struct address_row *old, enum nic_conflicts conflicts, struct arena *arena,
                     struct error *err)
{
    const struct settings *options = &nic->device->options;
    struct address_space space;
    space_init(&space, &nic->network);
    space.instance = instance->id;
    struct address_row row = old != NULL ? *old : (struct address_row){.network = space.id, .is_ovn = space.is_ovn};
    row.device = nic->device->name;
    row.location = (int64_t)instance->member;
    row.name = lower_case(instance->name, arena);
    if (!space.is_ovn && instance->project != HOST_NETWORKS_PROJECT_ID) { /* OVN has one set of names for a network */
        row.name = arena_printf(arena, "%lld_%s", (long long)instance->project, row.name);
    }
    row.hwaddr = lower_case(nic->hwaddr, arena);
    row.fixed_ipv4 = canonical_option(settings_get(options, "ipv4.address"), arena);
    row.fixed_ipv6 = canonical_option(settings_get(options, "ipv6.address"), arena);
    row.options = space.is_ovn ? ovn_nic_options_write(options, arena) : NULL;
    if (old != NULL && old->granted && requests_the_same(old, &row)) {
        return old->location == row.location ? STATUS_OK : write_row(sql, instance->id, &row, err);
    }
    if (old == NULL && check_capacity(sql, &space, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (space.is_ovn && conflicts == CONFLICTS_REFUSE_NEW &&
        check_virtual_addresses(sql, &row, old, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (old != NULL && *old->fixed_ipv4 != '\0' && !dhcp_pool_contains(&space.pool, row.ipv4)) {
        row.ipv4 = 0; /* A fixed address outside the ranges does not become a dynamic one. */
    }
    derive_addresses(&space, &row, arena);
    struct error refusal = ERROR_INIT;
    row.granted = grant_addresses(sql, &space, &row, &refusal) == STATUS_OK;
    if (row.granted) {
        return write_row(sql, instance->id, &row, err);
    }
    const bool had_conflict = old != NULL && !old->granted;
    if (refusal.code != STATUS_INVALID_ARGUMENT || conflicts == CONFLICTS_REFUSE_ALL ||
        (conflicts == CONFLICTS_REFUSE_NEW && !had_conflict)) {
        *err = refusal;
        return (int)err->code;
    }
    if (conflicts == CONFLICTS_REFUSE_NEW && check_conflicts(sql, &space, &row, old, err) != STATUS_OK) {
        return (int)err->code;
    }
    row.ipv4 = 0;
    row.ipv6 = "";
    return write_row(sql, instance->id, &row, err);
}

static bool is_row_of(const struct address_row *row, const struct nic_request *nic)
{
    return row->network == nic->network.row.id && str_eq(row->device, nic->device->name);
}

static int delete_unused_rows(struct sql *sql, const struct instance_nics *instance, const struct address_rows *rows,
                              struct error *err)
{
    for (size_t i = 0; i < rows->count; i++) {
        const struct address_row *row = &rows->items[i];
        bool used = false;
        for (size_t k = 0; k < instance->nic_count && !used; k++) {
            used = is_row_of(row, &instance->nics[k]);
        }
        if (!used && (sql_exec(sql, err, "DELETE FROM networks_addresses WHERE id = ?1", "i", row->id) != STATUS_OK ||
                      record_change(sql, row, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_options(struct sql *sql, struct address_row *row, struct arena *arena, struct error *err)
{
    struct sql_stmt *query = sql_query(sql, "SELECT options FROM networks_addresses WHERE id = ?1", "i", row->id);
    row->options = arena_strdup(arena, sql_next(query) ? sql_text(query, 0) : "");
    return sql_done(query, err);
}

int addresses_store_nics(struct sql *sql, const struct instance_nics *instance, enum nic_conflicts conflicts,
                         struct arena *arena, struct error *err)
{
    struct address_rows rows = {0};
    if (read_rows(sql_query(sql, SELECT_ROWS " WHERE instance_id = ?1", "i", instance->id), arena, &rows, err) !=
            STATUS_OK ||
        delete_unused_rows(sql, instance, &rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < instance->nic_count; i++) {
        const struct nic_request *nic = &instance->nics[i];
        struct address_row *old = NULL;
        for (size_t k = 0; k < rows.count && old == NULL; k++) {
            old = is_row_of(&rows.items[k], nic) ? &rows.items[k] : NULL;
        }
        if ((old != NULL && old->is_ovn && read_options(sql, old, arena, err) != STATUS_OK) ||
            store_nic(sql, instance, nic, old, conflicts, arena, err) != STATUS_OK) {
            error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", nic->device->name);
            return error_field(err, "devices.%s", nic->device->name);
        }
    }
    return targets_follow_instance(sql, instance->id, err);
}

int addresses_are_used(struct sql *sql, struct arena *arena, bool *used, struct error *err)
{
    int64_t found = 0;
    const int status = sql_get_int(sql, &found, err,
                                   "SELECT EXISTS (SELECT 1 FROM networks AS n WHERE type = ?1 OR EXISTS (SELECT 1"
                                   " FROM networks_config WHERE network_id = n.id AND node_id IS NULL"
                                   " AND key = 'bridge.mode' AND value = ?2))",
                                   "is", (int64_t)NETWORK_OVN, overlay_driver.mode);
    *used = found != 0;
    return status;
}

/* ---- after a change of the configuration or the members ---- */

/* Releases the addresses that are no longer valid before any is allocated, so that they are free again. */
static int release_invalid_addresses(struct sql *sql, const struct address_space *space, struct address_rows *nics,
                                     struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < nics->count; i++) {
        struct address_row *row = &nics->items[i];
        const struct address_row old = *row;
        if (check_fixed_address(space, row->fixed_ipv4, err) != STATUS_OK ||
            check_fixed_address(space, row->fixed_ipv6, err) != STATUS_OK) {
            return error_prefix(err, "Instance \"%s\"", instance_name(row));
        }
        derive_addresses(space, row, arena);
        if ((row->ipv4 != old.ipv4 || !str_eq(row->ipv6, old.ipv6)) && write_row(sql, 0, row, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int renumber_members(struct sql *sql, const struct address_space *space, struct arena *arena, struct error *err)
{
    struct address_rows members = {0};
    if (sql_exec(sql, err,
                 "INSERT INTO networks_addresses (network_id, node_id) SELECT ?1, node_id FROM networks_nodes AS n"
                 " WHERE network_id = ?1 AND NOT EXISTS"
                 " (SELECT 1 FROM networks_addresses WHERE node_id = n.node_id AND network_id = ?1) ORDER BY node_id",
                 "i", space->id) != STATUS_OK ||
        read_rows(sql_query(sql, SELECT_ROWS " WHERE network_id = ?1 AND node_id IS NOT NULL ORDER BY node_id", "i",
                            space->id),
                  arena, &members, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < members.count; i++) {
        uint32_t address = 0;
        if (space->has_ipv4 ? is_assignable_ipv4(space, members.items[i].ipv4) : members.items[i].ipv4 == 0) {
            continue;
        }
        if ((space->has_ipv4 && allocate_for_member(sql, space, &address, err) != STATUS_OK) ||
            sql_exec(sql, err, "UPDATE networks_addresses SET ipv4 = nullif(?2, 0) WHERE id = ?1", "ii",
                     members.items[i].id, (int64_t)address) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int renumber(struct sql *sql, const struct address_space *space, struct arena *arena, struct error *err)
{
    struct address_rows nics = {0};
    if (read_rows(sql_query(sql, SELECT_ROWS " WHERE network_id = ?1 AND instance_id IS NOT NULL AND granted", "i",
                            space->id),
                  arena, &nics, err) != STATUS_OK ||
        release_invalid_addresses(sql, space, &nics, arena, err) != STATUS_OK ||
        (!space->is_ovn && renumber_members(sql, space, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < nics.count; i++) {
        struct address_row *row = &nics.items[i];
        if (row->ipv4 == 0 && wants_dynamic_ipv4(space, row) &&
            (allocate_for_nic(sql, space, &row->ipv4, err) != STATUS_OK || write_row(sql, 0, row, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int addresses_renumber(struct sql *sql, int64_t network, struct arena *arena, struct error *err)
{
    struct stored_network stored;
    struct address_space space;
    if (network_load_id(sql, network, &stored, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    space_init(&space, &stored);
    if (!space.is_ovn) {
        overlay_changed(network);
    }
    if (renumber(sql, &space, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return targets_follow_network(sql, network, err);
}

/* ---- leases ---- */

int addresses_list(struct sql *sql, int64_t network, struct arena *arena, struct allocated_address **out, size_t *count,
                   struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *rows = sql_query(
        sql,
        "SELECT i.name, p.name, a.hwaddr, nodes.name, a.ipv4, a.ipv6, a.fixed_ipv4 <> '', a.fixed_ipv6 <> ''"
        " FROM networks_addresses AS a LEFT JOIN instances AS i ON i.id = a.instance_id"
        " LEFT JOIN projects AS p ON p.id = i.project_id JOIN nodes ON nodes.id = coalesce(a.node_id, i.node_id)"
        " WHERE a.network_id = ?1 ORDER BY 1, 2, 4",
        "i", network);
    while (sql_next(rows)) {
        char ipv4[SUBNET_TEXT_MAX] = "";
        if (!sql_null(rows, 4)) {
            ipv4_text((uint32_t)sql_int(rows, 4), ipv4);
        }
        const char *const addresses[] = {ipv4, sql_text(rows, 5)};
        for (int i = 0; i < 2; i++) {
            if (*addresses[i] == '\0') {
                continue;
            }
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = (struct allocated_address){
                .instance = sql_null(rows, 0) ? NULL : arena_strdup(arena, sql_text(rows, 0)),
                .project = sql_null(rows, 0) ? NULL : arena_strdup(arena, sql_text(rows, 1)),
                .hwaddr = arena_strdup(arena, sql_text(rows, 2)),
                .location = arena_strdup(arena, sql_text(rows, 3)),
                .address = arena_strdup(arena, addresses[i]),
                .fixed = sql_int(rows, 6 + i) != 0};
        }
    }
    return sql_done(rows, err);
}
