/* The paths of an overlay; see paths.h. A probe goes from this member's bridge to the own address of the peer's. It
 * takes the same path as the frames of instances, and ACLs never block it. */
#include "overlay.h"
#include "server/model/advice.h"

#include <netinet/if_ether.h>

static struct path_state *find_state(const struct network *network)
{
    struct overlay_state *state = network->driver_state;
    const bool can_probe = network->driver == &overlay_driver && network->up && state->topology != NULL &&
                           (state->topology->n_members > 1 || json_object_size(state->paths.silent_peers) > 0);
    return can_probe ? &state->paths : NULL;
}

/* An overlay without subnets has no address that could answer. */
static bool find_peer_address(const struct network *network, const OverlayMember *peer, struct subnet *out)
{
    struct subnet subnet;
    char text[SUBNET_TEXT_MAX];
    if (*network->own_ipv4 != '\0') {
        return address_parse(peer->ipv4, out) == 0;
    }
    if (!network__subnet(network, "ipv6", &subnet)) {
        return false;
    }
    ipv6_from_hwaddr(&subnet, peer->hwaddr, text);
    return address_parse(text, out) == 0;
}

static size_t add_paths(struct network *network, struct path_round *round)
{
    const struct overlay_state *state = network->driver_state;
    struct path path = {.network = arena_strdup(&round->arena, network->name), .socket = -1};
    int64_t mtu = ETH_MIN_MTU;
    parse_i64(bridge__mtu(network), ETH_MIN_MTU, NETWORK_MTU_MAX, &mtu);
    path.mtu = (size_t)mtu;
    path.link.index = (int)if_nametoindex(network->name);
    hwaddr_parse(network->hwaddr, path.link.hwaddr);
    address_parse(network->own_ipv6, &path.link.own);
    for (size_t i = 0; i < state->topology->n_members; i++) {
        const OverlayMember *peer = state->topology->members[i];
        if (overlay__is_peer(state, peer) && find_peer_address(network, peer, &path.address) &&
            network->all->online_name(peer->id, &round->arena) != NULL) {
            path.member = peer->id;
            hwaddr_parse(peer->hwaddr, path.hwaddr);
            paths__add(round, &path);
        }
    }
    return state->topology->n_members;
}

static void report(const struct network *network, struct arena *arena)
{
    const struct overlay_state *state = network->driver_state;
    struct condition condition = {.kind = WARNING_OVERLAY, .object = CONDITION_NETWORK, .name = network->name};
    const char *own = network->all->online_name(state->own->id, arena);
    const char *peers = paths__name_silent_peers(&state->paths, arena);
    if (peers == NULL || own == NULL) {
        condition_clear(&condition);
        return;
    }
    condition.cause = arena_printf(arena, "The overlay passes no packets of %s bytes between %s and %s",
                                   bridge__mtu(network), own, peers);
    condition.peers = paths__list_silent_peers(&state->paths, arena);
    if (overlay__has_dropped_strays(network)) {
        condition.cause = arena_printf(arena,
                                       "%s: %s drops tunnel packets that arrive on another interface than the one "
                                       "that leads back to their sender",
                                       condition.cause, own);
        condition.advice = advise(arena, "Make the routes symmetric, or trust that interface with %p.",
                                  ACTION(arena, NETWORK_SET, .name = network->name, .member = own,
                                         .config = {{"overlay.interfaces", .placeholder = "INTERFACE"}}));
    } else {
        condition.advice =
            advise(arena,
                   "Check the routes, MTUs and firewalls between the members, which must pass %s to and from %s; %p "
                   "has the settings.",
                   network__bool(network, "overlay.encryption")
                       ? "IP protocol 50 (ESP)"
                       : arena_printf(arena, "UDP port %s", network__get(network, "overlay.port")),
                   state->own->tunnel_address, ACTION(arena, NETWORK_SHOW, .name = network->name, .member = own));
    }
    condition_set(&condition);
}

static void conclude(struct network *network, struct path_round *round)
{
    const struct overlay_state *state = network->driver_state;
    report(network, &round->arena);
    /* This host may have lost forwarding entries or IPsec policies. The periodic check reports a failure. */
    if (paths__has_silent_peer(&state->paths, MISSES_TO_REAPPLY, MISSES_TO_REAPPLY)) {
        network__restore(network, ERROR_IGNORED);
    }
}

const struct path_prober overlay_prober = {.find_state = find_state, .add_paths = add_paths, .conclude = conclude};
