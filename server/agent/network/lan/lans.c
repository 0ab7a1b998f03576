/* Which physical networks are LANs on this host, and the state of their bridges; see lans.h. */
#include "lan_private.h"

#include "covey/internal/v1/overlay.rpc.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/rpc/rpc.h"
#include "server/agent/system/link.h"
#include "server/agent/system/sysfs.h"

#include <stdatomic.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

/* An empty file in the network's directory. A LAN whose bridge is missing after a boot is still a LAN. */
#define MARK_FILE "lan"

static const struct lan_cluster *_Atomic registered;

void lans__register_cluster(const struct lan_cluster *cluster)
{
    registered = cluster;
}

const struct lan_cluster *lan__cluster(void)
{
    return registered;
}

static struct lan *state_of(const struct network *network)
{
    return network != NULL && network->driver->type == NETWORK_PHYSICAL ? network->driver_state : NULL;
}

struct lan *lan__find(const struct network *network)
{
    struct lan *lan = state_of(network);
    return lan != NULL && lan->parent.is_lan ? lan : NULL;
}

/* ---- the parent ---- */

static bool is_for_ovn(const struct network *network)
{
    static const char *const keys[] = {"ipv4.gateway", "ipv6.gateway", "ipv4.ovn.ranges", "ipv6.ovn.ranges"};
    for (size_t i = 0; i < countof(keys); i++) {
        if (network__get(network, keys[i]) != NULL) {
            return true;
        }
    }
    return false;
}

static bool exceeds_mtu(const struct network *network, const struct lan_parent *parent)
{
    const char *mtu = network__get(network, "mtu");
    return mtu != NULL && parent->mtu > 0 && strtol(mtu, NULL, 10) > parent->mtu;
}

/* A VLAN of a bridge that does not filter them is an interface such as br0.20. A network that uses one is no LAN,
 * unless it is `expected` to be: it has been a LAN, or its parent has just been set. An uplink of OVN never is. */
static struct lan_parent read_parent(const struct network *network, bool expected)
{
    struct lan_parent parent = {0};
    struct network_nic at = {0};
    network->driver->describe_nic(network, &at);
    link__resolve_name(at.parent, sizeof at.parent);
    snprintf(parent.name, sizeof parent.name, "%.*s", IF_NAMESIZE - 1, at.parent);
    parent.index = if_nametoindex(at.parent);
    if (parent.index == 0) {
        parent.is_lan = expected;
        parent.fault = BRIDGE_MISSING;
        return parent;
    }
    if (!sysfs_exists("", "/sys/class/net/%s/bridge", parent.name)) {
        return (struct lan_parent){0};
    }
    AUTO(free_memory) char *flags = sysfs_text("", "/sys/class/net/%s/flags", parent.name);
    parent.mtu = sysfs_number("", 0, "/sys/class/net/%s/mtu", parent.name);
    parent.filters_vlans = sysfs_number("", 0, "/sys/class/net/%s/bridge/vlan_filtering", parent.name) == 1;
    parent.is_lan = true;
    if (!parent.filters_vlans && (at.vlan[0] != '\0' || network__get(network, "vlan.tagged") != NULL)) {
        parent.is_lan = expected && !is_for_ovn(network);
        parent.fault = BRIDGE_WITHOUT_VLANS;
    } else if ((strtoul(flags, NULL, 16) & IFF_UP) == 0) {
        parent.fault = BRIDGE_DOWN;
    } else if (exceeds_mtu(network, &parent)) {
        parent.fault = BRIDGE_SMALL_MTU;
    }
    return parent;
}

static bool is_same_parent(const struct lan_parent *a, const struct lan_parent *b)
{
    return a->is_lan == b->is_lan && (!a->is_lan || (a->index == b->index && a->mtu == b->mtu && a->fault == b->fault &&
                                                     a->filters_vlans == b->filters_vlans));
}

/* Every key of a new network has changed. */
static bool has_changed(const struct network *now, const struct network *before, const char *key)
{
    return before == NULL || !str_eq(network__get(now, key), network__get(before, key));
}

static void forget_results(const struct network *network, struct lan *lan)
{
    json_object_clear(lan->paths.silent_peers);
    lan->group = (struct lan_group){0};
    lan->standing = lan->suspected = STANDING_UNKNOWN;
    lan->comparison_due = false;
    condition_clear(&(struct condition){.kind = WARNING_LAN, .object = CONDITION_NETWORK, .name = network->name});
}

static bool has_lost_port(const struct lan *lan)
{
    return lan->port.name[0] != '\0' &&
           !sysfs_exists("", "/sys/class/net/%s/brif/%s", lan->parent.name, lan->port.name);
}

static int validate_change(const struct network *now, const struct network *before, const struct lan_parent *parent,
                           struct error *err)
{
    if (!parent->is_lan && network__get(now, "vlan.tagged") != NULL) {
        return error_invalid(err, "config.vlan.tagged", "Config key \"vlan.tagged\" needs a bridge as the parent");
    }
    /* An MTU that is too large already must not prevent other changes. */
    const bool is_new = has_changed(now, before, "mtu") || has_changed(now, before, "parent");
    if (!is_new || !parent->is_lan || is_for_ovn(now) || !exceeds_mtu(now, parent)) {
        return STATUS_OK;
    }
    error_invalid(err, "config.mtu", "Config key \"mtu\" must be at most %d, the MTU of the bridge %s",
                  (int)parent->mtu, parent->name);
    return error_hint(err, "raise the MTU of the bridge and its ports in the host's network configuration first");
}

static bool is_marked(const struct network *network)
{
    AUTO(free_memory) char *mark = xasprintf("%s/" MARK_FILE, network->dir);
    return access(mark, F_OK) == 0;
}

static void update_mark(const struct network *network, bool is_lan)
{
    AUTO(free_memory) char *mark = xasprintf("%s/" MARK_FILE, network->dir);
    if (!is_lan) {
        unlink(mark);
    } else if (!is_marked(network)) {
        file_write_atomic(mark, "", 0, 0600, ERROR_IGNORED); /* A full disk must not stop the network. */
    }
}

/* The probes start again if they would now reach another segment. */
static int adopt_parent(struct network *now, const struct network *before, const struct lan_parent *parent,
                        struct error *err)
{
    struct lan *lan = now->driver_state;
    if (has_changed(now, before, "vlan") || has_changed(now, before, "mtu") || has_changed(now, before, "probes") ||
        !is_same_parent(parent, &lan->parent) || has_lost_port(lan)) {
        if (lan_port_delete(&lan->port, err) != STATUS_OK) {
            return (int)err->code;
        }
        forget_results(now, lan);
    }
    lan->parent = *parent;
    update_mark(now, parent->is_lan);
    return STATUS_OK;
}

/* A user has created or changed the network. */
static int apply_change(struct network *now, const struct network *before, const struct lan_parent *parent,
                        struct error *err)
{
    if (validate_change(now, before, parent, err) != STATUS_OK || adopt_parent(now, before, parent, err) != STATUS_OK) {
        return (int)err->code;
    }
    state_of(now)->recorded = lan__find(now) != NULL;
    return STATUS_OK;
}

/* The configuration is the same, but the host may have changed. */
static int restore(struct network *network, const struct lan_parent *parent, struct error *err)
{
    const struct lan_parent former = state_of(network)->parent;
    if (adopt_parent(network, network, parent, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (former.is_lan && former.index != parent->index) {
        network->new_link = true; /* The ports of running instances have left a bridge that was created again. */
    }
    return STATUS_OK;
}

int lan__apply(struct network *now, const struct network *before, struct error *err)
{
    if (now->driver_state == NULL) {
        now->driver_state = xcalloc(1, sizeof(struct lan));
    }
    const bool was_lan = state_of(now)->parent.is_lan || is_marked(now);
    const struct lan_parent parent = read_parent(now, was_lan || has_changed(now, before, "parent"));
    return before == now ? restore(now, &parent, err) : apply_change(now, before, &parent, err);
}

int lan__remove(struct network *network, struct error *err)
{
    struct lan *lan = network->driver_state;
    return lan != NULL ? lan_port_delete(&lan->port, err) : STATUS_OK;
}

void lan__free(void *state)
{
    json_decref(((struct lan *)state)->paths.silent_peers);
    free(state);
}

const char *lan__find_loss(const struct network *network, const struct host_links *links)
{
    const struct lan *lan = network->driver_state;
    if (links == NULL) {
        return NULL;
    }
    const struct lan_parent parent = read_parent(network, lan->parent.is_lan);
    if (!is_same_parent(&parent, &lan->parent)) {
        return "its bridge has changed";
    }
    return has_lost_port(lan) ? "the port of its probes" : NULL;
}

/* ---- uplinks ---- */

/* The names that covey gives the host's ends of NICs and probes. */
static bool is_generated_name(const char *name)
{
    enum { DIGITS_MIN = 8 };
    const char *digits = str_prefix(name, "veth") ? name + strlen("veth") : NULL;
    digits = str_prefix(name, "tap") ? name + strlen("tap") : digits;
    return digits != NULL && strlen(digits) >= DIGITS_MIN && digits[strspn(digits, "0123456789abcdef")] == '\0';
}

static bool passes_vlan(const char *port, int64_t vlan)
{
    json_t *ports = tool__json((const char *const[]){"bridge", "-j", "vlan", "show", "dev", port, NULL}, ERROR_IGNORED);
    const json_t *vlans = json_object_get(json_array_get(ports, 0), "vlans");
    bool passes = ports == NULL; /* A failure is no evidence against the port. */
    for (size_t i = 0; i < json_array_size(vlans); i++) {
        const json_t *first = json_object_get(json_array_get(vlans, i), "vlan");
        const json_t *last = json_object_get(json_array_get(vlans, i), "vlanEnd");
        passes =
            passes || (json_integer_value(first) <= vlan && vlan <= json_integer_value(last != NULL ? last : first));
    }
    json_decref(ports);
    return passes;
}

bool lan__has_uplink(const struct network *network)
{
    const struct lan *lan = network->driver_state;
    const char *text = network__get(network, "vlan");
    const int64_t vlan = text != NULL ? strtol(text, NULL, 10) : 0;
    AUTO(free_memory) char *directory = xasprintf("/sys/class/net/%s/brif", lan->parent.name);
    json_t *ports = sysfs_names("", directory, "");
    bool found = false;
    for (size_t i = 0; i < json_array_size(ports) && !found; i++) {
        const char *port = json_string_value(json_array_get(ports, i));
        found = port != NULL && !is_generated_name(port) &&
                sysfs_number("", 0, "/sys/class/net/%s/carrier", port) == 1 && (vlan == 0 || passes_vlan(port, vlan));
    }
    json_decref(ports);
    return found;
}

/* ---- questions ---- */

/* The periodic check may not have seen a change of the parent yet. */
static struct network *find_current(struct host *host, const char *name)
{
    struct network *network = NULL;
    HASH_FIND_STR(host->networks->all, name, network);
    const struct lan *lan = state_of(network);
    if (lan != NULL && network->up) {
        const struct lan_parent parent = read_parent(network, lan->parent.is_lan);
        if (!is_same_parent(&parent, &lan->parent)) {
            network__restore(network, ERROR_IGNORED); /* The periodic check reports a failure. */
            repair__schedule_now(host->networks);
        }
    }
    return network;
}

bool lans__find_vlans(struct host *host, const char *network, struct arena *arena, struct lan_vlans *out)
{
    pthread_mutex_lock(&host->networks->lock);
    const struct network *found = find_current(host, network);
    const struct lan *lan = lan__find(found);
    if (lan != NULL) {
        *out = (struct lan_vlans){.untagged = arena_strdup(arena, network__get(found, "vlan")),
                                  .tagged = arena_strdup(arena, network__get(found, "vlan.tagged")),
                                  .filtered = lan->parent.filters_vlans,
                                  .exceeds_mtu = exceeds_mtu(found, &lan->parent)};
    }
    pthread_mutex_unlock(&host->networks->lock);
    return lan != NULL;
}

static int list_lans(struct rpc_call *call, const Covey__V1__Empty *request, Covey__Internal__V1__HostLans **response,
                     struct error *err, void *ud)
{
    struct networks *all = ((struct host *)ud)->networks;
    struct arena *arena = rpc_arena(call);
    Covey__Internal__V1__HostLans *list = *response = arena_alloc(arena, sizeof *list);
    covey__internal__v1__host_lans__init(list);
    pthread_mutex_lock(&all->lock);
    list->lans = arena_alloc(arena, (HASH_COUNT(all->all) + 1) * sizeof(void *));
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        const struct lan *lan = state_of(network);
        if (lan == NULL || !lan->parent.is_lan) {
            continue;
        }
        Covey__Internal__V1__HostLan *one = list->lans[list->n_lans++] = arena_alloc(arena, sizeof *one);
        covey__internal__v1__host_lan__init(one);
        one->network = arena_strdup(arena, network->name);
        one->group_size = (uint32_t)lan->group.size;
        one->lowest_member = lan->group.lowest_member;
        one->has_uplink = lan->group.has_uplink;
    }
    pthread_mutex_unlock(&all->lock);
    return STATUS_OK;
}

void lans__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_LanAgent, ListLans, list_lans)};
    rpc_bind("covey.internal.v1.LanAgent", bindings, countof(bindings), host);
}
