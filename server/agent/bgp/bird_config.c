/* See bird_config.h. Each prefix is a static route that stays inside BIRD: no protocol touches the kernel's tables, and
 * nothing is imported from peers. */
#include "bird_config.h"

#include "server/model/networks/bgp_rules.h"

#include <inttypes.h>
#include <sys/socket.h>

enum {
    GRACEFUL_RESTART_S = 120, /* how long peers keep the routes of a BIRD that has died */
    RECOVERY_WAIT_S = 3,      /* how long a restarted BIRD waits for all its peers before it announces to any */
    CONNECT_RETRY_S = 5,
    ERROR_WAIT_S_MAX = 30, /* after a failed session; the wait starts at a second and doubles */
};

typedef Covey__Internal__V1__BgpPlan Plan;

static const char *channel_name(int family)
{
    return family == AF_INET ? "ipv4" : "ipv6";
}

static void put_address(struct buf *out, const char *before, const struct subnet *address, const char *after)
{
    char text[SUBNET_TEXT_MAX];
    subnet_text(address, false, text);
    buf_printf(out, "%s%s%s", before, text, after);
}

static int write_route(const Covey__Internal__V1__BgpPrefix *route, int family, struct buf *out, struct error *err)
{
    struct subnet prefix;
    struct subnet next_hop = {0};
    if (subnet_parse(route->prefix, &prefix) != 0 ||
        (!str_empty(route->nexthop) &&
         (address_parse(route->nexthop, &next_hop) != 0 || next_hop.family != prefix.family))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid BGP route \"%.64s\" with next hop \"%.64s\"",
                         route->prefix, route->nexthop);
    }
    if (prefix.family != family) {
        return STATUS_OK;
    }
    struct subnet network;
    subnet_network(&prefix, &network);
    put_address(out, "  route ", &network, "");
    buf_printf(out, "/%u blackhole", network.prefix);
    if (next_hop.family != 0) {
        put_address(out, " { bgp_next_hop = ", &next_hop, "; }");
    }
    buf_puts(out, ";\n");
    return STATUS_OK;
}

static int write_routes(const Plan *plan, int family, struct buf *out, struct error *err)
{
    buf_printf(out, "\nprotocol static routes_%s {\n  %s;\n", channel_name(family), channel_name(family));
    for (size_t i = 0; i < plan->n_prefixes; i++) {
        if (write_route(plan->prefixes[i], family, out, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    buf_puts(out, "}\n");
    return STATUS_OK;
}

static const struct subnet *own_address(const struct own_addresses *own, int family)
{
    return family == AF_INET ? &own->ipv4 : &own->ipv6;
}

/* The default next hop is the session's local address, which BIRD knows only for the session's own family. */
static void write_channel(int family, int session_family, const struct own_addresses *own, struct buf *out)
{
    const struct subnet *address = own_address(own, family);
    const bool has_default = family == session_family || address->family != 0;
    buf_printf(out, "  %s {\n    import none;\n    export %s;\n    next hop keep;\n", channel_name(family),
               has_default ? "all" : "where defined(bgp_next_hop)");
    if (family != session_family && has_default) {
        put_address(out, "    next hop address ", address, ";\n");
    }
    buf_puts(out, "  };\n");
}

/* BIRD listens for every session. For a peer of the other family than the listen address, it does so on the host's
 * address towards that peer. */
static void write_local(const struct bgp_identity *identity, int family, const struct own_addresses *own,
                        struct buf *out)
{
    const struct subnet *address = identity->listen.family == family ? &identity->listen : own_address(own, family);
    if (identity->listen.family != 0 && address->family != 0) {
        put_address(out, "  strict bind;\n  local ", address, "");
    } else {
        buf_puts(out, "  local");
    }
    buf_printf(out, " port %d as %" PRId64 ";\n", identity->port, identity->asn);
}

static int write_peer(const struct bgp_identity *identity, const Covey__Internal__V1__BgpPeer *peer,
                      const struct own_addresses *own, struct buf *out, struct error *err)
{
    struct subnet address;
    if (bgp_peer_address_parse(peer->address, &address, err) != STATUS_OK ||
        bgp_password_check(peer->password, err) != STATUS_OK) {
        return error_prefix(err, "Invalid BGP peer");
    }
    put_address(out, "\nprotocol bgp 'peer_", &address, "' {\n");
    write_local(identity, address.family, own, out);
    put_address(out, "  neighbor ", &address, "");
    buf_printf(out, " as %" PRId64 ";\n  multihop;\n", peer->asn);
    if (!str_empty(peer->password)) {
        buf_printf(out, "  password \"%s\";\n", peer->password);
    }
    buf_printf(out, "  hold time %" PRId64 ";\n", peer->holdtime);
    buf_printf(out, "  graceful restart on;\n  graceful restart time %d;\n", GRACEFUL_RESTART_S);
    buf_printf(out, "  connect delay time 1;\n  connect retry time %d;\n  error wait time 1, %d;\n", CONNECT_RETRY_S,
               ERROR_WAIT_S_MAX);
    write_channel(AF_INET, address.family, own, out);
    write_channel(AF_INET6, address.family, own, out);
    buf_puts(out, "}\n");
    return STATUS_OK;
}

int bird_config_write(const struct bgp_identity *identity, const Plan *plan, const struct own_addresses *own,
                      struct buf *out, struct error *err)
{
    buf_puts(out, "# Generated by covey, which overwrites any change.\n");
    put_address(out, "router id ", &identity->router_id, ";\n");
    buf_printf(out, "graceful restart wait %d;\n\nprotocol device {\n}\n", RECOVERY_WAIT_S);
    if (write_routes(plan, AF_INET, out, err) != STATUS_OK || write_routes(plan, AF_INET6, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < plan->n_peers; i++) {
        if (write_peer(identity, plan->peers[i], &own[i], out, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
