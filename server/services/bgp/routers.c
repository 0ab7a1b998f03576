/* See routers.h. */
#include "routers.h"

#include "server/model/networks/bgp_rules.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define PEER_PREFIX "bgp.peers."

static int compare_routers(const void *left, const void *right)
{
    const struct bgp_router *a = left;
    const struct bgp_router *b = right;
    const int order = strcmp(a->peer.address, b->peer.address);
    return order != 0 ? order : (a->network_id > b->network_id) - (a->network_id < b->network_id);
}

/* Returns false if the row's address is not valid, which only SQL that an administrator runs can cause. */
static bool read_router(struct sql_stmt *row, struct arena *arena, struct bgp_router *out)
{
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    if (bgp_peer_address_parse(sql_text(row, 1), &address, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    subnet_text(&address, false, text);
    out->network_id = sql_int(row, 0);
    covey__internal__v1__bgp_peer__init(&out->peer);
    out->peer.address = arena_strdup(arena, text);
    out->peer.asn = key_integer(&network_keys, PEER_PREFIX "name.asn", sql_text(row, 2));
    out->peer.password = arena_strdup(arena, sql_text(row, 3));
    out->peer.holdtime = key_integer(&network_keys, PEER_PREFIX "name.holdtime", sql_text(row, 4));
    return true;
}

/* The value of another key of the peer `p`. */
#define PEER_VALUE(name)                                                                                               \
    "(SELECT value FROM networks_config WHERE network_id = p.network_id AND node_id IS NULL"                           \
    " AND key = p.stem || '" name "')"

int bgp_routers_load(struct sql *sql, struct arena *arena, struct bgp_router **out, size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *rows = sql_query(
        sql,
        "SELECT network_id, value, " PEER_VALUE("asn") " AS asn, " PEER_VALUE("password") ", " PEER_VALUE(
            "holdtime") " FROM (SELECT network_id, value, substr(key, 1, length(key) - length('address')) AS stem FROM "
                        "networks_config"
                        " WHERE node_id IS NULL AND key GLOB '" PEER_PREFIX "*.address') AS p WHERE asn IS NOT NULL",
        "");
    while (sql_next(rows)) {
        struct bgp_router router;
        if (read_router(rows, arena, &router)) {
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = router;
        }
    }
    if (*count > 0) {
        qsort(*out, *count, sizeof **out, compare_routers);
    }
    return sql_done(rows, err);
}

static int check_key(const struct setting *setting, struct error *err)
{
    const char *field = strrchr(setting->key, '.') + 1;
    struct subnet address;
    if (str_eq(field, "address")) {
        return bgp_peer_address_parse(setting->value, &address, err);
    }
    return str_eq(field, "password") ? bgp_password_check(setting->value, err) : STATUS_OK;
}

static int check_agreement(const Covey__Internal__V1__BgpPeer *used, const Covey__Internal__V1__BgpPeer *given,
                           struct error *err)
{
    if (used->asn != given->asn) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Peer \"%s\" already used but with differing ASN (%" PRId64 " vs %" PRId64 ")", used->address,
                         given->asn, used->asn);
    }
    if (!str_eq(used->password, given->password)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Peer \"%s\" already used but with a different password",
                         used->address);
    }
    if (used->holdtime != given->holdtime) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Peer \"%s\" already used but with a different hold time (%" PRId64 " vs %" PRId64 ")",
                         used->address, given->holdtime, used->holdtime);
    }
    return STATUS_OK;
}

int bgp_routers_check(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err)
{
    bool any = false;
    for (size_t i = 0; i < change->after->count; i++) {
        const struct setting *setting = &change->after->items[i];
        if (!str_prefix(setting->key, PEER_PREFIX)) {
            continue;
        }
        any = true;
        if (check_key(setting, err) != STATUS_OK) {
            return error_prefix(err, "Invalid value for network \"%s\" option \"%s\"", change->name, setting->key);
        }
    }
    struct bgp_router *routers = NULL;
    size_t count = 0;
    if (any && bgp_routers_load(sql, arena, &routers, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 1; i < count; i++) {
        const struct bgp_router *given = &routers[routers[i].network_id == change->id ? i : i - 1];
        const struct bgp_router *used = &routers[routers[i].network_id == change->id ? i - 1 : i];
        if (given->network_id == change->id && str_eq(given->peer.address, used->peer.address) &&
            check_agreement(&used->peer, &given->peer, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
