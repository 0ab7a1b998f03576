/* Allocates the addresses of members and NICs in overlays (table networks_addresses); see overlay.h. Every change of a
 * NIC's row is also recorded in networks_changes. Storing one NIC uses index lookups only. */
#include "overlay.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

/* A row of networks_addresses. Addresses that it lacks are 0 and "". */
struct address_row {
    int64_t id, network, location;
    const char *device, *name, *hwaddr, *fixed_ipv4, *fixed_ipv6, *ipv6;
    uint32_t ipv4;
    bool granted;
};

struct address_rows {
    struct address_row *items;
    size_t count;
};

#define SELECT_ROWS                                                                                                    \
    "SELECT id, network_id, location, device, name, hwaddr, fixed_ipv4, fixed_ipv6, ipv6, ipv4, granted"               \
    " FROM networks_addresses"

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
                                                        .granted = sql_int(query, 10) != 0};
    }
    return sql_done(query, err);
}

static int record_change(struct sql *sql, const struct address_row *row, struct error *err)
{
    int64_t serial = 0;
    if (sql_get_int(sql, &serial, err,
                    "SELECT coalesce(max(serial), 0) + 1 FROM networks_changes WHERE network_id = ?1", "i",
                    row->network) != STATUS_OK ||
        sql_exec(sql, err, "INSERT INTO networks_changes (network_id, serial, address_id) VALUES (?1, ?2, ?3)", "iii",
                 row->network, serial, row->id) != STATUS_OK) {
        return (int)err->code;
    }
    overlays_changed();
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
                 (int64_t)row->granted, (int64_t)row->ipv4, row->ipv6) != STATUS_OK) {
        return (int)err->code;
    }
    return record_change(sql, row, err);
}

/* ---- free addresses ---- */

static bool is_assignable(const struct overlay *overlay, const struct subnet *address)
{
    const bool ipv6 = address->prefix > 32;
    const struct subnet *gateway = ipv6 ? &overlay->ipv6 : &overlay->ipv4;
    return (ipv6 ? overlay->has_ipv6 : overlay->has_ipv4) && subnet_contains(gateway, address) &&
           subnet_usable(gateway, address) && memcmp(gateway->address, address->address, sizeof address->address) != 0;
}

static bool is_assignable_ipv4(const struct overlay *overlay, uint32_t number)
{
    char text[SUBNET_TEXT_MAX];
    struct subnet address;
    ipv4_text(number, text);
    return address_parse(text, &address) == 0 && is_assignable(overlay, &address) &&
           !str_eq(text, overlay_get(overlay, "ipv4.dhcp.gateway"));
}

static int is_free_ipv4(struct sql *sql, const struct overlay *overlay, uint32_t number, bool *is_free,
                        struct error *err)
{
    int64_t holders = 0;
    const int status =
        sql_get_int(sql, &holders, err, "SELECT count(*) FROM networks_addresses WHERE network_id = ?1 AND ipv4 = ?2",
                    "ii", overlay->id, (int64_t)number);
    *is_free = holders == 0 && is_assignable_ipv4(overlay, number);
    return status;
}

/* A random start keeps the search short, and avoids an address that neighbours still have in their ARP caches. */
static int allocate_for_nic(struct sql *sql, const struct overlay *overlay, uint32_t *out, struct error *err)
{
    const uint64_t start = random_u32();
    for (uint64_t step = 0; step < overlay->pool.size; step++) {
        bool is_free = false;
        *out = dhcp_pool_at(&overlay->pool, (start + step) % overlay->pool.size);
        if (is_free_ipv4(sql, overlay, *out, &is_free, err) != STATUS_OK || is_free) {
            return (int)err->code;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Network \"%s\" has no free IPv4 address", overlay->name);
}

/* Members take addresses from the end of the subnet, where users rarely put fixed ones. */
static int allocate_for_member(struct sql *sql, const struct overlay *overlay, uint32_t *out, struct error *err)
{
    struct dhcp_pool subnet;
    dhcp_pool_init(&subnet, &overlay->ipv4, NULL);
    for (uint64_t position = subnet.size; position > 0; position--) {
        bool is_free = false;
        *out = dhcp_pool_at(&subnet, position - 1);
        if (is_free_ipv4(sql, overlay, *out, &is_free, err) != STATUS_OK || is_free) {
            return (int)err->code;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "ipv4.address of network \"%s\" has too few free addresses: each member needs one", overlay->name);
}

/* ---- one NIC ---- */

static bool wants_dynamic_ipv4(const struct overlay *overlay, const struct address_row *row)
{
    return *row->fixed_ipv4 == '\0' && overlay->pool.size > 0;
}

/* Sets the addresses that need no search: fixed ones, the IPv6 address, and a dynamic one that remains valid. */
static void derive_addresses(const struct overlay *overlay, struct address_row *row, struct arena *arena)
{
    struct subnet fixed;
    if (address_parse(row->fixed_ipv4, &fixed) == 0) {
        row->ipv4 = ipv4_number(&fixed);
    } else if (!wants_dynamic_ipv4(overlay, row) || !dhcp_pool_contains(&overlay->pool, row->ipv4) ||
               !is_assignable_ipv4(overlay, row->ipv4)) {
        row->ipv4 = 0;
    }
    row->ipv6 = str_eq(row->fixed_ipv6, "none") ? "" : row->fixed_ipv6;
    if (*row->fixed_ipv6 == '\0' && overlay->has_ipv6) {
        char text[SUBNET_TEXT_MAX];
        ipv6_from_hwaddr(&overlay->ipv6, row->hwaddr, text);
        row->ipv6 = arena_strdup(arena, text);
    }
}

static int check_fixed_address(const struct overlay *overlay, const char *text, struct error *err)
{
    struct subnet address;
    if (address_parse(text, &address) != 0 || !(address.prefix > 32 ? overlay->has_ipv6 : overlay->has_ipv4) ||
        is_assignable(overlay, &address)) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Device IP address \"%s\" not within network \"%s\" subnet", text,
                     overlay->name);
}

/* The kernel refuses forwarding entries for multicast and all-zero addresses. The prefix is that of member_hwaddr(). */
static int check_hwaddr(const struct overlay *overlay, const char *hwaddr, struct error *err)
{
    char member_prefix[sizeof "0a:00:00:"];
    snprintf(member_prefix, sizeof member_prefix, "0a:%02x:%02x:", (unsigned)(overlay->id >> 8 & 0xff),
             (unsigned)(overlay->id & 0xff));
    if ((strtoul(hwaddr, NULL, 16) & 1) != 0 || hwaddr[strspn(hwaddr, "0:")] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "MAC address \"%s\" is a multicast or all-zero address", hwaddr);
    }
    if (str_prefix(hwaddr, member_prefix)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "MAC address \"%s\" is reserved for cluster members", hwaddr);
    }
    return STATUS_OK;
}

/* Looks for other rows that hold something of `row`, and returns INVALID_ARGUMENT for the first. Fields that have the
 * same value in `tolerated` (may be NULL) are skipped. */
static int check_conflicts(struct sql *sql, const struct overlay *overlay, const struct address_row *row,
                           const struct address_row *tolerated, struct error *err)
{
#define HOLDERS(condition)                                                                                             \
    "SELECT max(node_id IS NOT NULL) + 1 FROM networks_addresses"                                                      \
    " WHERE network_id = ?1 AND id <> ?2 AND granted AND " condition
    const struct address_row none = {0};
    const struct address_row *old = tolerated != NULL ? tolerated : &none;
    const bool named = !str_eq(overlay_get(overlay, "dns.mode"), "none");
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
    if (!str_eq(old->hwaddr, row->hwaddr) && check_hwaddr(overlay, row->hwaddr, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < sizeof checks / sizeof *checks; i++) {
        enum { NOBODY, NIC, MEMBER };
        int64_t holder = NOBODY;
        if (!checks[i].skip && sql_get_int(sql, &holder, err, checks[i].query, "iis", overlay->id, row->id,
                                           checks[i].value) != STATUS_OK) {
            return (int)err->code;
        }
        if (holder != NOBODY && checks[i].what == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Instance DNS name \"%s\" already used on network",
                             row->name);
        }
        if (holder != NOBODY) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s address \"%s\" %s", checks[i].what, checks[i].shown,
                             holder == NIC ? "already defined on another NIC" : "is used by a cluster member");
        }
    }
    if (!str_eq(old->fixed_ipv4, row->fixed_ipv4) && check_fixed_address(overlay, row->fixed_ipv4, err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_eq(old->fixed_ipv6, row->fixed_ipv6) ? STATUS_OK : check_fixed_address(overlay, row->fixed_ipv6, err);
}

/* Completes the addresses of `row`, or returns INVALID_ARGUMENT with the reason why it cannot have them. */
static int grant_addresses(struct sql *sql, const struct overlay *overlay, struct address_row *row, struct error *err)
{
    if (check_conflicts(sql, overlay, row, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return row->ipv4 == 0 && wants_dynamic_ipv4(overlay, row) ? allocate_for_nic(sql, overlay, &row->ipv4, err)
                                                              : STATUS_OK;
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
           str_eq(a->fixed_ipv6, b->fixed_ipv6);
}

static int check_capacity(struct sql *sql, const struct overlay *overlay, struct error *err)
{
    /* Each row was inserted by a change, so the rows need no counting while there were fewer changes. */
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT coalesce(max(serial), 0) FROM networks_changes WHERE network_id = ?1",
                    "i", overlay->id) != STATUS_OK ||
        (count >= OVERLAY_NICS_MAX &&
         sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_addresses WHERE network_id = ?1 AND hwaddr <> ''",
                     "i", overlay->id) != STATUS_OK)) {
        return (int)err->code;
    }
    if (count >= OVERLAY_NICS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Network \"%s\" already has the maximum of %d NICs",
                         overlay->name, OVERLAY_NICS_MAX);
    }
    return STATUS_OK;
}

/* `old` is the NIC's stored row; NULL if it has none. */
static int store_nic(struct sql *sql, const struct overlay_instance *instance, const struct overlay_nic *nic,
                     const struct address_row *old, enum overlay_conflicts conflicts, struct arena *arena,
                     struct error *err)
{
    struct address_row row = old != NULL ? *old : (struct address_row){.network = nic->overlay->id};
    row.device = nic->device;
    row.location = (int64_t)instance->member;
    row.name = lower_case(instance->name, arena);
    row.hwaddr = lower_case(nic->hwaddr, arena);
    row.fixed_ipv4 = canonical_option(nic->ipv4, arena);
    row.fixed_ipv6 = canonical_option(nic->ipv6, arena);
    if (old != NULL && old->granted && requests_the_same(old, &row)) {
        return old->location == row.location ? STATUS_OK : write_row(sql, instance->id, &row, err);
    }
    if (old == NULL && check_capacity(sql, nic->overlay, err) != STATUS_OK) {
        return (int)err->code;
    }
    derive_addresses(nic->overlay, &row, arena);
    struct error refusal = ERROR_INIT;
    row.granted = grant_addresses(sql, nic->overlay, &row, &refusal) == STATUS_OK;
    if (row.granted) {
        return write_row(sql, instance->id, &row, err);
    }
    const bool had_conflict = old != NULL && !old->granted;
    if (refusal.code != STATUS_INVALID_ARGUMENT || conflicts == CONFLICTS_REFUSE_ALL ||
        (conflicts == CONFLICTS_REFUSE_NEW && !had_conflict)) {
        *err = refusal;
        return (int)err->code;
    }
    if (conflicts == CONFLICTS_REFUSE_NEW && check_conflicts(sql, nic->overlay, &row, old, err) != STATUS_OK) {
        return (int)err->code;
    }
    row.ipv4 = 0;
    row.ipv6 = "";
    return write_row(sql, instance->id, &row, err);
}

static bool is_row_of(const struct address_row *row, const struct overlay_nic *nic)
{
    return row->network == nic->overlay->id && str_eq(row->device, nic->device);
}

static int delete_unused_rows(struct sql *sql, const struct overlay_instance *instance, const struct address_rows *rows,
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

static int store_nics(struct sql *sql, const struct overlay_instance *instance, enum overlay_conflicts conflicts,
                      struct arena *arena, struct error *err)
{
    struct address_rows rows = {0};
    if (read_rows(sql_query(sql, SELECT_ROWS " WHERE instance_id = ?1", "i", instance->id), arena, &rows, err) !=
            STATUS_OK ||
        delete_unused_rows(sql, instance, &rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < instance->nic_count; i++) {
        const struct overlay_nic *nic = &instance->nics[i];
        const struct address_row *old = NULL;
        for (size_t k = 0; k < rows.count && old == NULL; k++) {
            old = is_row_of(&rows.items[k], nic) ? &rows.items[k] : NULL;
        }
        if (store_nic(sql, instance, nic, old, conflicts, arena, err) != STATUS_OK) {
            return error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", nic->device);
        }
    }
    return STATUS_OK;
}

int overlay_store_nics(struct sql *sql, const struct overlay_instance *instance, enum overlay_conflicts conflicts,
                       struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const int status = store_nics(sql, instance, conflicts, &arena, err);
    arena_clear(&arena);
    return status;
}

/* ---- after a change of the configuration or the members ---- */

/* Releases the addresses that are no longer valid before any is allocated, so that they are free again. */
static int release_invalid_addresses(struct sql *sql, const struct overlay *overlay, struct address_rows *nics,
                                     struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < nics->count; i++) {
        struct address_row *row = &nics->items[i];
        const struct address_row old = *row;
        if (check_fixed_address(overlay, row->fixed_ipv4, err) != STATUS_OK ||
            check_fixed_address(overlay, row->fixed_ipv6, err) != STATUS_OK) {
            return error_prefix(err, "Instance \"%s\"", row->name);
        }
        derive_addresses(overlay, row, arena);
        if ((row->ipv4 != old.ipv4 || !str_eq(row->ipv6, old.ipv6)) && write_row(sql, 0, row, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int renumber_members(struct sql *sql, const struct overlay *overlay, struct arena *arena, struct error *err)
{
    struct address_rows members = {0};
    if (sql_exec(sql, err,
                 "INSERT INTO networks_addresses (network_id, node_id) SELECT ?1, node_id FROM networks_nodes AS n"
                 " WHERE network_id = ?1 AND NOT EXISTS"
                 " (SELECT 1 FROM networks_addresses WHERE node_id = n.node_id AND network_id = ?1) ORDER BY node_id",
                 "i", overlay->id) != STATUS_OK ||
        read_rows(sql_query(sql, SELECT_ROWS " WHERE network_id = ?1 AND node_id IS NOT NULL ORDER BY node_id", "i",
                            overlay->id),
                  arena, &members, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < members.count; i++) {
        uint32_t address = 0;
        if (overlay->has_ipv4 ? is_assignable_ipv4(overlay, members.items[i].ipv4) : members.items[i].ipv4 == 0) {
            continue;
        }
        if ((overlay->has_ipv4 && allocate_for_member(sql, overlay, &address, err) != STATUS_OK) ||
            sql_exec(sql, err, "UPDATE networks_addresses SET ipv4 = nullif(?2, 0) WHERE id = ?1", "ii",
                     members.items[i].id, (int64_t)address) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int renumber(struct sql *sql, const struct overlay *overlay, struct arena *arena, struct error *err)
{
    struct address_rows nics = {0};
    if (read_rows(sql_query(sql, SELECT_ROWS " WHERE network_id = ?1 AND instance_id IS NOT NULL AND granted", "i",
                            overlay->id),
                  arena, &nics, err) != STATUS_OK ||
        release_invalid_addresses(sql, overlay, &nics, arena, err) != STATUS_OK ||
        renumber_members(sql, overlay, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < nics.count; i++) {
        struct address_row *row = &nics.items[i];
        if (row->ipv4 == 0 && wants_dynamic_ipv4(overlay, row) &&
            (allocate_for_nic(sql, overlay, &row->ipv4, err) != STATUS_OK ||
             write_row(sql, 0, row, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    overlays_changed();
    return STATUS_OK;
}

int overlay_renumber(struct sql *sql, const struct overlay *overlay, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const int status = renumber(sql, overlay, &arena, err);
    arena_clear(&arena);
    return status;
}

/* ---- leases ---- */

int overlay_list_leases(struct sql *sql, int64_t network, struct arena *arena, struct overlay_lease **out,
                        size_t *count, struct error *err)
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
            (*out)[(*count)++] =
                (struct overlay_lease){.instance = sql_null(rows, 0) ? NULL : arena_strdup(arena, sql_text(rows, 0)),
                                       .project = sql_null(rows, 0) ? NULL : arena_strdup(arena, sql_text(rows, 1)),
                                       .hwaddr = arena_strdup(arena, sql_text(rows, 2)),
                                       .location = arena_strdup(arena, sql_text(rows, 3)),
                                       .address = arena_strdup(arena, addresses[i]),
                                       .fixed = sql_int(rows, 6 + i) != 0};
        }
    }
    return sql_done(rows, err);
}
