/* The configuration and the members of overlays, validated against the database; see overlay.h. */
#include "overlay.h"

#include "addresses.h"

#include <string.h>
#include <sys/socket.h>

enum { SCHEMA_STEP = 16, VNI_MAX = (1 << 24) - 1, PORT_DEFAULT = 4789 };

const char *overlay_get(const struct overlay *overlay, const char *key)
{
    return network_setting(&overlay->config, key);
}

bool overlay_is_encrypted(const struct overlay *overlay)
{
    return network_flag(&overlay->config, "overlay.encryption");
}

static bool parse_gateway(const struct overlay *overlay, const char *key, struct subnet *out)
{
    const char *value = overlay_get(overlay, key);
    return value != NULL && subnet_parse(value, out) == 0;
}

int overlays_load(struct sql *sql, const char *name, struct arena *arena, struct overlay **out, size_t *count,
                  struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT n.id, n.name, n.state FROM networks AS n CROSS JOIN networks_config AS c"
                  " ON c.network_id = n.id AND c.node_id IS NULL AND c.key = 'bridge.mode' AND c.value = ?2"
                  " WHERE ?1 IS NULL OR n.name = ?1 ORDER BY n.id",
                  "ss", name, overlay_driver.mode);
    while (sql_next(rows)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct overlay){
            .id = sql_int(rows, 0), .name = arena_strdup(arena, sql_text(rows, 1)), .state = sql_int(rows, 2)};
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < *count; i++) {
        struct overlay *overlay = &(*out)[i];
        if (phased_load_config(sql, &network_kind, overlay->id, 0, &overlay->config, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        overlay->has_ipv4 = parse_gateway(overlay, "ipv4.address", &overlay->ipv4);
        overlay->has_ipv6 = parse_gateway(overlay, "ipv6.address", &overlay->ipv6);
    }
    return STATUS_OK;
}

/* ---- VNI and port ---- */

static int64_t get_number(const struct settings *config, const char *key)
{
    int64_t number = 0;
    const char *value = network_setting(config, key);
    return value != NULL && parse_i64(value, 0, INT64_MAX, &number) == 0 ? number : 0;
}

struct neighbours {
    struct overlay *items;
    size_t count;
    int64_t own_id; /* 0 for a new overlay */
};

static const struct overlay *find_vni_user(const struct neighbours *all, int64_t vni)
{
    for (size_t i = 0; i < all->count; i++) {
        if (all->items[i].id != all->own_id && get_number(&all->items[i].config, "overlay.id") == vni) {
            return &all->items[i];
        }
    }
    return NULL;
}

/* IPsec policies select packets by port, so an encrypted overlay shares its port with no other. */
static const struct overlay *find_port_conflict(const struct neighbours *all, int64_t port, bool encrypted)
{
    for (size_t i = 0; i < all->count; i++) {
        const struct overlay *other = &all->items[i];
        if (other->id != all->own_id && get_number(&other->config, "overlay.port") == port &&
            (encrypted || overlay_is_encrypted(other))) {
            return other;
        }
    }
    return NULL;
}

int overlay_complete_config(struct sql *sql, struct settings *config, struct arena *arena, struct error *err)
{
    struct neighbours all = {0};
    bool upgraded = false;
    if (db_schema_has(sql, SCHEMA_STEP, &upgraded, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!upgraded) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "bridge.mode=overlay requires all cluster members to be upgraded first");
    }
    if (overlays_load(sql, NULL, arena, &all.items, &all.count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (settings_get(config, "overlay.id") == NULL) {
        /* A random VNI is unlikely to collide with the tunnels that the administrator has configured. */
        int64_t vni = random_u32() % VNI_MAX + 1;
        while (find_vni_user(&all, vni) != NULL) {
            vni = vni % VNI_MAX + 1;
        }
        settings_set(config, "overlay.id", arena_printf(arena, "%lld", (long long)vni), arena);
    }
    if (settings_get(config, "overlay.port") == NULL) {
        int64_t port = PORT_DEFAULT;
        while (find_port_conflict(&all, port, network_flag(config, "overlay.encryption")) != NULL) {
            port++;
        }
        if (port != PORT_DEFAULT) {
            settings_set(config, "overlay.port", arena_printf(arena, "%lld", (long long)port), arena);
        }
    }
    return STATUS_OK;
}

static int check_tunnel_keys(const struct neighbours *all, const struct overlay *overlay, struct error *err)
{
    const int64_t vni = get_number(&overlay->config, "overlay.id");
    const int64_t port = get_number(&overlay->config, "overlay.port");
    const struct overlay *other = find_vni_user(all, vni);
    if (other != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "overlay.id %lld is already used by network \"%s\"",
                         (long long)vni, other->name);
    }
    other = find_port_conflict(all, port, overlay_is_encrypted(overlay));
    if (other != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "overlay.port %lld is also used by network \"%s\", but a network with overlay.encryption "
                         "needs a port of its own",
                         (long long)port, other->name);
    }
    return STATUS_OK;
}

/* ---- members ---- */

static bool is_unicast(const struct subnet *address)
{
    static const char *const unusable[] = {"0.0.0.0/8",     "127.0.0.0/8", "224.0.0.0/3", "::/127",
                                           "::ffff:0:0/96", "fe80::/10",   "ff00::/8"};
    for (size_t i = 0; i < sizeof unusable / sizeof *unusable; i++) {
        struct subnet range;
        if (subnet_parse(unusable[i], &range) == 0 && subnet_contains(&range, address)) {
            return false;
        }
    }
    return true;
}

int overlay_tunnel_address(const char *configured, const char *cluster_address, struct subnet *out, struct error *err)
{
    char host[SUBNET_TEXT_MAX];
    if (!str_empty(configured)) {
        if (address_parse(configured, out) != 0 || !is_unicast(out)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "overlay.address \"%.64s\" must be a unicast address that other hosts can reach",
                             configured);
        }
        return STATUS_OK;
    }
    const bool bracketed = cluster_address[0] == '[';
    const char *start = cluster_address + bracketed;
    snprintf(host, sizeof host, "%.*s", (int)strcspn(start, bracketed ? "]" : ":"), start);
    if (address_parse(host, out) != 0 || !is_unicast(out)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "An overlay cannot use the cluster address \"%.64s\", which is a host name or a loopback or "
                         "link-local address: set the network's key overlay.address for this member",
                         cluster_address);
    }
    return STATUS_OK;
}

/* Columns: member ID, name, cluster address, overlay.address, own IPv4 address, wire MTU. */
static struct sql_stmt *query_members(struct sql *sql, const struct overlay *overlay)
{
    return sql_query(sql,
                     "SELECT nodes.id, nodes.name, nodes.address, c.value, a.ipv4, a.wire_mtu"
                     " FROM networks_nodes AS n JOIN nodes ON nodes.id = n.node_id"
                     " LEFT JOIN networks_config AS c"
                     " ON c.network_id = ?1 AND c.node_id = n.node_id AND c.key = 'overlay.address'"
                     " LEFT JOIN networks_addresses AS a ON a.node_id = n.node_id AND a.network_id = ?1"
                     " WHERE n.network_id = ?1 ORDER BY nodes.id",
                     "i", overlay->id);
}

struct tunnel_end {
    const char *member;
    struct subnet address;
};

static int check_tunnel_end(const struct overlay *overlay, const struct tunnel_end *ends, size_t index,
                            struct error *err)
{
    const struct tunnel_end *end = &ends[index];
    if ((overlay->has_ipv4 && subnet_contains(&overlay->ipv4, &end->address)) ||
        (overlay->has_ipv6 && subnet_contains(&overlay->ipv6, &end->address))) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The subnet of an overlay must not contain the tunnel address of member \"%s\"", end->member);
    }
    for (size_t i = 0; i < index; i++) {
        const bool mixed = ends[i].address.family != end->address.family;
        if (mixed || subnet_contains(&ends[i].address, &end->address)) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Members \"%s\" and \"%s\" have %s: set overlay.address for one of them", ends[i].member,
                             end->member, mixed ? "tunnel addresses of different families" : "the same tunnel address");
        }
    }
    return STATUS_OK;
}

static int check_members(struct sql *sql, const struct overlay *overlay, struct arena *arena, struct error *err)
{
    struct tunnel_end *ends = NULL;
    struct sql_stmt *rows = query_members(sql, overlay);
    for (size_t count = 0; sql_next(rows); count++) {
        if (str_eq(sql_text(rows, 2), "0.0.0.0") && sql_null(rows, 3)) {
            break; /* A server that is not clustered needs no tunnel. */
        }
        ends = arena_grow(arena, ends, count, sizeof *ends);
        ends[count].member = arena_strdup(arena, sql_text(rows, 1));
        if (overlay_tunnel_address(sql_text(rows, 3), sql_text(rows, 2), &ends[count].address, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return error_prefix(err, "Member \"%s\"", ends[count].member);
        }
        if (check_tunnel_end(overlay, ends, count, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int settle(struct sql *sql, const char *name, struct arena *arena, struct error *err)
{
    struct neighbours all = {0};
    if (overlays_load(sql, NULL, arena, &all.items, &all.count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < all.count; i++) {
        const struct overlay *overlay = &all.items[i];
        all.own_id = overlay->id;
        if (str_eq(overlay->name, name) && (check_tunnel_keys(&all, overlay, err) != STATUS_OK ||
                                            check_members(sql, overlay, arena, err) != STATUS_OK ||
                                            addresses_renumber(sql, overlay->id, arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int overlay_settle(struct sql *sql, const char *name, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const int status = settle(sql, name, &arena, err);
    arena_clear(&arena);
    return status;
}

/* A locally administered MAC address that differs between members and between overlays. */
static char *member_hwaddr(int64_t network, uint64_t member, struct arena *arena)
{
    return arena_printf(arena, "0a:%02x:%02x:%02x:%02x:%02x", (unsigned)(network >> 8 & 0xff),
                        (unsigned)(network & 0xff), (unsigned)(member >> 16 & 0xff), (unsigned)(member >> 8 & 0xff),
                        (unsigned)(member & 0xff));
}

int overlay_load_topology(struct sql *sql, const struct overlay *overlay, struct arena *arena,
                          Covey__Internal__V1__OverlayTopology *out, struct error *err)
{
    covey__internal__v1__overlay_topology__init(out);
    struct sql_stmt *rows = query_members(sql, overlay);
    while (sql_next(rows)) {
        struct subnet address;
        char text[SUBNET_TEXT_MAX];
        Covey__Internal__V1__OverlayMember *member = arena_alloc(arena, sizeof *member);
        covey__internal__v1__overlay_member__init(member);
        member->id = (uint64_t)sql_int(rows, 0);
        member->hwaddr = member_hwaddr(overlay->id, member->id, arena);
        if (overlay_tunnel_address(sql_text(rows, 3), sql_text(rows, 2), &address, ERROR_IGNORED) == STATUS_OK) {
            subnet_text(&address, false, text);
            member->tunnel_address = arena_strdup(arena, text);
        }
        if (!sql_null(rows, 4)) {
            ipv4_text((uint32_t)sql_int(rows, 4), text);
            member->ipv4 = arena_strdup(arena, text);
        }
        const int64_t mtu = sql_int(rows, 5);
        if (mtu > 0 && (out->wire_mtu == 0 || mtu < out->wire_mtu)) {
            out->wire_mtu = mtu;
        }
        out->members = arena_grow(arena, out->members, out->n_members, sizeof(void *));
        out->members[out->n_members++] = member;
    }
    return sql_done(rows, err);
}
