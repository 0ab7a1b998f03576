/* The configuration and the members of overlays, validated against the database; see overlay.h. */
#include "server/services/networks/delivery/overlay.h"

#include "server/services/networks/addresses/addresses.h"

#include "proto/core/cleanup.h"
#include <stdcountof.h>
#include <string.h>
#include <sys/socket.h>

enum { VNI_MAX = (1 << 24) - 1, PORT_DEFAULT = 4789 };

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

#define SELECT_OVERLAYS                                                                                                \
    "SELECT n.id, n.name, n.state FROM networks AS n CROSS JOIN networks_config AS c"                                  \
    " ON c.network_id = n.id AND c.node_id IS NULL AND c.key = 'bridge.mode' AND c.value = ?1"

static int load_rows(struct sql *sql, struct sql_stmt *rows, struct arena *arena, struct overlay **out, size_t *count,
                     struct error *err)
{
    *out = NULL;
    *count = 0;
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

int overlays_load(struct sql *sql, const char *name, struct arena *arena, struct overlay **out, size_t *count,
                  struct error *err)
{
    struct sql_stmt *rows = name != NULL
                                ? sql_query(sql, SELECT_OVERLAYS " WHERE n.project_id = ?2 AND n.name = ?3", "sis",
                                            overlay_driver.mode, (int64_t)HOST_NETWORKS_PROJECT_ID, name)
                                : sql_query(sql, SELECT_OVERLAYS " ORDER BY n.id", "s", overlay_driver.mode);
    return load_rows(sql, rows, arena, out, count, err);
}

int overlays_load_id(struct sql *sql, int64_t id, struct arena *arena, struct overlay **out, size_t *count,
                     struct error *err)
{
    return load_rows(sql, sql_query(sql, SELECT_OVERLAYS " WHERE n.id = ?2", "si", overlay_driver.mode, id), arena, out,
                     count, err);
}

/* ---- VNI and port ---- */

static int64_t get_number(const struct settings *config, const char *key)
{
    int64_t number = 0;
    const char *value = network_setting(config, key);
    return value != NULL && parse_i64(value, 0, INT64_MAX, &number) == 0 ? number : 0;
}

/* Finds the name of another overlay that `query` selects, or NULL. */
static int find_other(struct sql_stmt *query, struct arena *arena, const char **out, struct error *err)
{
    *out = sql_next(query) ? arena_strdup(arena, sql_text(query, 1)) : NULL;
    return sql_done(query, err);
}

#define SHARED_KEY(key)                                                                                                \
    "(SELECT value FROM networks_config WHERE network_id = n.id AND node_id IS NULL AND key = '" key "')"

/* `own_id` is 0 for a new overlay. */
static int find_vni_user(struct sql *sql, int64_t own_id, int64_t vni, struct arena *arena, const char **out,
                         struct error *err)
{
    return find_other(
        sql_query(sql, SELECT_OVERLAYS " WHERE n.id <> ?2 AND CAST(" SHARED_KEY("overlay.id") " AS INTEGER) = ?3",
                  "sii", overlay_driver.mode, own_id, vni),
        arena, out, err);
}

/* IPsec policies select packets by port, so an encrypted overlay shares its port with no other. */
static int find_port_conflict(struct sql *sql, int64_t own_id, int64_t port, bool encrypted, struct arena *arena,
                              const char **out, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT " SHARED_KEY("overlay.encryption") ", n.name FROM (" SELECT_OVERLAYS
                                                             ") AS n WHERE n.id <> ?2 AND CAST(coalesce(" SHARED_KEY(
                                                                 "overlay.port") ", ?4) AS INTEGER) = ?3",
                  "siii", overlay_driver.mode, own_id, port, (int64_t)PORT_DEFAULT);
    *out = NULL;
    while (*out == NULL && sql_next(rows)) {
        bool other_encrypted = false;
        if (encrypted ||
            (!sql_null(rows, 0) && parse_bool(sql_text(rows, 0), &other_encrypted) == 0 && other_encrypted)) {
            *out = arena_strdup(arena, sql_text(rows, 1));
        }
    }
    return sql_done(rows, err);
}

static int choose_vni(struct sql *sql, struct settings *config, struct arena *arena, struct error *err)
{
    /* A random VNI is unlikely to collide with the tunnels that the administrator has configured. */
    for (int64_t vni = random_u32() % VNI_MAX + 1;; vni = vni % VNI_MAX + 1) {
        const char *user = NULL;
        if (find_vni_user(sql, 0, vni, arena, &user, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (user == NULL) {
            settings_set(config, "overlay.id", arena_printf(arena, "%lld", (long long)vni), arena);
            return STATUS_OK;
        }
    }
}

static int choose_port(struct sql *sql, struct settings *config, struct arena *arena, struct error *err)
{
    for (int64_t port = PORT_DEFAULT;; port++) {
        const char *user = NULL;
        if (find_port_conflict(sql, 0, port, network_flag(config, "overlay.encryption"), arena, &user, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        if (user == NULL && port != PORT_DEFAULT) {
            settings_set(config, "overlay.port", arena_printf(arena, "%lld", (long long)port), arena);
        }
        if (user == NULL) {
            return STATUS_OK;
        }
    }
}

int overlay_complete_config(struct sql *sql, struct settings *config, struct arena *arena, struct error *err)
{
    if (settings_get(config, "overlay.id") == NULL && choose_vni(sql, config, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return settings_get(config, "overlay.port") == NULL ? choose_port(sql, config, arena, err) : STATUS_OK;
}

int overlay_list_tunnel_ports(struct sql *sql, const char *address, uint64_t member, struct arena *arena,
                              const char **out, struct error *err)
{
#define OWN_ADDRESS "SELECT 1 FROM networks_config WHERE network_id = n.id AND key = 'overlay.address'"
    static const char query[] = "SELECT coalesce(group_concat(DISTINCT coalesce(" SHARED_KEY(
        "overlay.port") ", ?4)), '') FROM (" SELECT_OVERLAYS ") AS n WHERE EXISTS (" OWN_ADDRESS " AND value = ?2)"
                        " OR (?3 <> 0 AND NOT EXISTS (" OWN_ADDRESS " AND node_id = ?3))";
#undef OWN_ADDRESS
    struct sql_stmt *rows =
        sql_query(sql, query, "ssii", overlay_driver.mode, address, (int64_t)member, (int64_t)PORT_DEFAULT);
    *out = sql_next(rows) ? arena_strdup(arena, sql_text(rows, 0)) : "";
    return sql_done(rows, err);
}

static int check_tunnel_keys(struct sql *sql, const struct overlay *overlay, struct arena *arena, struct error *err)
{
    const int64_t vni = get_number(&overlay->config, "overlay.id");
    const int64_t port = get_number(&overlay->config, "overlay.port");
    const char *other = NULL;
    if (find_vni_user(sql, overlay->id, vni, arena, &other, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (other != NULL) {
        return error_invalid(err, "config.overlay.id", "overlay.id %lld is already used by network \"%s\"",
                             (long long)vni, other);
    }
    if (find_port_conflict(sql, overlay->id, port, overlay_is_encrypted(overlay), arena, &other, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (other != NULL) {
        return error_invalid(err, "config.overlay.port",
                             "overlay.port %lld is also used by network \"%s\", but a network with overlay.encryption "
                             "needs a port of its own",
                             (long long)port, other);
    }
    return STATUS_OK;
}

/* ---- members ---- */

static bool is_unicast(const struct subnet *address)
{
    static const char *const unusable[] = {"0.0.0.0/8",     "127.0.0.0/8", "224.0.0.0/3", "::/127",
                                           "::ffff:0:0/96", "fe80::/10",   "ff00::/8"};
    for (size_t i = 0; i < countof(unusable); i++) {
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
            return error_invalid(err, "config.overlay.address",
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
        return error_invalid(err, "config",
                             "The subnet of an overlay must not contain the tunnel address of member \"%s\"",
                             end->member);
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
    struct overlay *overlay = NULL;
    size_t count = 0;
    const int status = overlays_load(sql, name, arena, &overlay, &count, err);
    if (status != STATUS_OK || count == 0) {
        return status;
    }
    if (check_tunnel_keys(sql, overlay, arena, err) != STATUS_OK ||
        check_members(sql, overlay, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return addresses_renumber(sql, overlay->id, arena, err);
}

int overlay_settle(struct sql *sql, const char *name, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return settle(sql, name, &arena, err);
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
