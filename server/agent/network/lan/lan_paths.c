/* The paths of a LAN, and its condition; see paths.h and docs/design/lan.md. Each member reports only on itself. One
 * that reaches a majority is connected. Any other asks the silent peers how many members they reach. */
#include "lan_private.h"

#include "proto/core/cleanup.h"
#include "server/model/advice.h"

#include <string.h>

enum { ETHERNET_MTU = 1500 };

struct members {
    struct lan_member *items;
    size_t count;
    const struct lan_member *own; /* NULL while the member is joining or leaving */
};

static struct members list_members(struct arena *arena)
{
    struct members members = {0};
    members.count = lan__cluster()->list_members(arena, &members.items);
    for (size_t i = 0; i < members.count; i++) {
        members.own = members.items[i].own ? &members.items[i] : members.own;
    }
    return members;
}

/* Without the key, the members may well have different MTUs. */
static int64_t probe_mtu(const struct network *network)
{
    const struct lan *lan = network->driver_state;
    const char *configured = network__get(network, "mtu");
    if (configured != NULL) {
        return strtol(configured, NULL, 10);
    }
    return lan->parent.mtu < ETHERNET_MTU ? lan->parent.mtu : ETHERNET_MTU;
}

/* ---- the condition ---- */

static Advice *advise_other_bridge(const struct network *network, const char *member, struct arena *arena)
{
    return ACTION(arena, NETWORK_SET, .name = network->name, .member = member,
                  .config = {{"parent", .placeholder = "BRIDGE"}});
}

static void describe_fault(const struct network *network, const struct members *members, struct arena *arena,
                           struct condition *out)
{
    const struct lan_parent *parent = &((const struct lan *)network->driver_state)->parent;
    const char *host = members->count > 1 ? members->own->name : "the host";
    if (parent->fault == BRIDGE_MISSING) {
        out->cause = arena_printf(arena, "The bridge %s does not exist on %s", parent->name, host);
        out->advice = advise(
            arena, "Create the bridge; %p on %s prints its configuration. To use another bridge, run %p.",
            ACTION(arena, BRIDGE_CONFIG), host, advise_other_bridge(network, members->count > 1 ? host : NULL, arena));
    } else if (parent->fault == BRIDGE_DOWN) {
        out->cause = arena_printf(arena, "The bridge %s is down on %s", parent->name, host);
        out->advice = advise(arena, "Run \"ip link set %s up\" on %s.", parent->name, host);
    } else if (parent->fault == BRIDGE_SMALL_MTU) {
        out->cause = arena_printf(arena, "The bridge %s has the MTU %d on %s, so its NICs do not get the network's %d",
                                  parent->name, (int)parent->mtu, host, (int)probe_mtu(network));
        out->advice = advise(arena, "Raise the MTU of the bridge and its ports on %s, or run %p.", host,
                             ACTION(arena, NETWORK_SET, .name = network->name,
                                    .config = {{"mtu", arena_printf(arena, "%d", (int)parent->mtu)}}));
    } else {
        out->cause = arena_printf(arena, "The bridge %s does not filter VLANs on %s", parent->name, host);
        out->advice = advise(arena, "Turn on its VLAN filtering; %p on %s prints the configuration.",
                             ACTION(arena, BRIDGE_CONFIG, .name = parent->name, .flags = "vlans=LIST"), host);
    }
}

static void describe_silence(const struct network *network, const char *own, const char *peers, struct arena *arena,
                             struct condition *out)
{
    const struct lan *lan = network->driver_state;
    const char *bridge = lan->parent.name;
    const char *vlan = network__get(network, "vlan");
    const char *frames = arena_printf(arena, "frames of %d bytes%s%s", (int)probe_mtu(network),
                                      vlan != NULL ? " in VLAN " : "", vlan != NULL ? vlan : "");
    if (lan->standing != STANDING_CUT_OFF) {
        out->cause = arena_printf(arena, "No %s pass between %s and %s, and either side may have left the LAN", frames,
                                  own, peers);
        out->advice = advise(arena, "Connect the bridges of both sides to switch ports that pass %s.", frames);
        return;
    }
    out->cause = arena_printf(arena, "The bridge %s of %s exchanges no %s with %s", bridge, own, frames, peers);
    if (lan->group.has_uplink) {
        out->advice = advise(arena,
                             "Connect %s to a switch port of the same LAN that passes %s from any MAC address. To "
                             "use another bridge, run %p.",
                             own, frames, advise_other_bridge(network, own, arena));
    } else {
        out->advice = advise(
            arena, "Make the LAN's interface a connected port of %s on %s%s%s; %p there prints the configuration.",
            bridge, own, vlan != NULL ? ", with VLAN " : "", vlan != NULL ? vlan : "", ACTION(arena, BRIDGE_CONFIG));
    }
}

static void report(const struct network *network, const struct members *members, struct arena *arena)
{
    const struct lan *lan = network->driver_state;
    struct condition condition = {.kind = WARNING_LAN, .object = CONDITION_NETWORK, .name = network->name};
    if (lan->parent.fault != BRIDGE_USABLE) {
        describe_fault(network, members, arena, &condition);
    } else if (lan->standing < STANDING_TIED_REPORTED) {
        condition_clear(&condition);
        return;
    } else {
        const char *peers = paths__name_silent_peers(&lan->paths, arena);
        if (peers == NULL) {
            return; /* They are offline, so the condition stays as it is. */
        }
        describe_silence(network, members->own->name, peers, arena, &condition);
        condition.peers = paths__list_silent_peers(&lan->paths, arena);
    }
    const bool takes_nics = lan->parent.fault == BRIDGE_USABLE || lan->parent.fault == BRIDGE_SMALL_MTU;
    condition.escalation = !takes_nics || lan->standing == STANDING_CUT_OFF;
    condition_set(&condition);
}

/* ---- a round ---- */

static struct path_state *find_state(const struct network *network)
{
    struct lan *lan = network->up && lan__cluster() != NULL ? lan__find(network) : NULL;
    return lan != NULL ? &lan->paths : NULL;
}

/* Without a port, the member neither probes nor answers, and nothing is known about it. */
static void update_port(const struct network *network, const struct members *members)
{
    struct lan *lan = network->driver_state;
    const bool is_on = network__get(network, "probes") == NULL || network__bool(network, "probes");
    const bool wanted = is_on && members->own != NULL && members->count > 1 && lan->parent.fault == BRIDGE_USABLE;
    struct lan_port_plan plan = {.network = network->name, .bridge = lan->parent.name};
    struct error err = ERROR_INIT;
    if (wanted) {
        plan.vlan = network__get(network, "vlan");
        plan.mtu = lan->parent.mtu;
        lan_port_hwaddr(network->name, members->own, plan.hwaddr);
    }
    if (memcmp(plan.hwaddr, lan->port.link.hwaddr, MAC_BYTES) == 0) {
        return;
    }
    const bool done = lan_port_delete(&lan->port, &err) == STATUS_OK &&
                      (!wanted || lan_port_create(&lan->port, &plan, &err) == STATUS_OK);
    if (!done && !lan->port_failed) {
        log_warn("network.lan", "network=%s text=\"%s\"", network->name, err.text);
    }
    lan->port_failed = !done;
}

static size_t add_paths(struct network *network, struct path_round *round)
{
    struct lan *lan = network->driver_state;
    const struct members members = list_members(&round->arena);
    update_port(network, &members);
    if (!lan_port_forwards(&lan->port)) {
        return 1;
    }
    struct path path = {.network = arena_strdup(&round->arena, network->name),
                        .socket = lan_port_socket(),
                        .link = lan->port.link,
                        .address.family = AF_PACKET,
                        .mtu = (size_t)probe_mtu(network)};
    lan_port_drain();
    for (size_t i = 0; i < members.count; i++) {
        if (members.items[i].online && !members.items[i].own) {
            path.member = members.items[i].id;
            lan_port_hwaddr(network->name, &members.items[i], path.hwaddr);
            paths__add(round, &path);
        }
    }
    return members.count;
}

static struct lan_group count_group(const struct network *network, uint64_t own, const struct path_round *round)
{
    struct lan_group group = {.size = 1, .lowest_member = own, .has_uplink = true};
    for (const struct path *path = round->paths; path < round->paths + round->count; path++) {
        if (path->answered && str_eq(path->network, network->name)) {
            group.size++;
            group.lowest_member = path->member < group.lowest_member ? path->member : group.lowest_member;
        }
    }
    return group;
}

static void conclude(struct network *network, struct path_round *round)
{
    struct lan *lan = network->driver_state;
    const struct members members = list_members(&round->arena);
    const size_t silent = json_object_size(lan->paths.silent_peers);
    if (members.own == NULL) {
        return;
    }
    lan->group = lan->port.forwards ? count_group(network, members.own->id, round) : (struct lan_group){0};
    if (lan->group.size == 1 && silent > 0) {
        lan->group.has_uplink = lan__has_uplink(network);
    }
    /* The loss of a third member makes a tie, which must not undo what that member has helped to prove. */
    lan->group.has_uplink = lan->group.has_uplink && lan->standing != STANDING_CUT_OFF;
    if (members.count == 1 || (lan->group.size > 1 && lan->group.size > silent)) {
        lan->standing = lan->suspected = STANDING_CONNECTED;
    } else {
        lan->comparison_due = paths__has_silent_peer(&lan->paths, MISSES_TO_REPORT - 1, INT64_MAX);
    }
    report(network, &members, &round->arena);
}

/* ---- comparing with the silent peers ---- */

static struct lan_group find_group(const struct lan_member *peer, const char *network)
{
    for (size_t i = 0; peer->lans != NULL && i < peer->lans->n_lans; i++) {
        const Covey__Internal__V1__HostLan *one = peer->lans->lans[i];
        if (str_eq(one->network, network)) {
            return (struct lan_group){one->group_size, one->lowest_member, one->has_uplink};
        }
    }
    return (struct lan_group){0};
}

static bool is_silent(const struct lan *lan, const struct lan_member *member)
{
    return lan != NULL && lan->comparison_due && json_object_get(lan->paths.silent_peers, member->name) != NULL;
}

/* A peer may have come back since the probe, so a result counts when it is repeated. No answer changes nothing. */
static void compare(const struct network *network, const struct members *asked)
{
    struct lan *lan = network->driver_state;
    enum lan_standing worst = STANDING_UNKNOWN;
    for (const struct lan_member *peer = asked->items; peer < asked->items + asked->count; peer++) {
        const enum lan_standing standing = lan_compare_groups(lan->group, find_group(peer, network->name));
        worst = is_silent(lan, peer) && standing > worst ? standing : worst;
    }
    if (worst != STANDING_UNKNOWN && worst == lan->suspected) {
        lan->standing = worst;
    }
    lan->suspected = worst;
    lan->comparison_due = false;
}

static struct members list_silent(const struct networks *all, const struct members *members, struct arena *arena)
{
    struct members silent = {.items = arena_alloc(arena, (members->count + 1) * sizeof *silent.items)};
    for (size_t i = 0; i < members->count; i++) {
        const struct network *network = all->all;
        while (network != NULL && !is_silent(lan__find(network), &members->items[i])) {
            network = network->hh.next;
        }
        if (network != NULL) {
            silent.items[silent.count++] = members->items[i];
        }
    }
    return silent;
}

static void compare_all(struct networks *all)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const struct members members = list_members(&arena);
    pthread_mutex_lock(&all->lock);
    const struct members asked = list_silent(all, &members, &arena);
    pthread_mutex_unlock(&all->lock);
    lan__cluster()->ask(asked.items, asked.count, &arena);
    pthread_mutex_lock(&all->lock);
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        const struct lan *lan = lan__find(network);
        if (lan != NULL && lan->comparison_due && network->up && members.own != NULL) {
            compare(network, &asked);
            report(network, &members, &arena);
        }
    }
    pthread_mutex_unlock(&all->lock);
}

static void end_round(struct host *host)
{
    struct networks *all = host->networks;
    bool changed = false;
    bool comparison_due = false;
    if (lan__cluster() == NULL) {
        return;
    }
    pthread_mutex_lock(&all->lock);
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        struct lan *lan = network->driver->type == NETWORK_PHYSICAL ? network->driver_state : NULL;
        if (lan != NULL) {
            const bool is_lan = lan__find(network) != NULL;
            changed = changed || is_lan != lan->recorded;
            comparison_due = comparison_due || lan->comparison_due;
            lan->recorded = is_lan;
        }
    }
    pthread_mutex_unlock(&all->lock);
    if (changed) {
        lan__cluster()->changed();
    }
    if (comparison_due) {
        compare_all(all);
    }
}

const struct path_prober lan_prober = {
    .find_state = find_state, .add_paths = add_paths, .conclude = conclude, .end_round = end_round};
