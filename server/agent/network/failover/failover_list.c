/* Keeps the list of failover addresses in line with this host's rules and overlays, and drains them. See failover.h and
 * network_private.h. */
#include "failover_private.h"

#include "server/agent/network/backends/conntrack.h"
#include "server/agent/network/overlay/overlay.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    HANDOVER_MS = 4000,
    SWITCH_MS = 1000, /* until all clients have received the successor's announcements */
    DRAIN_POLL_MS = 100,
};

/* A copy of the list's addresses, for callers that cannot wait while nft runs. */
static struct {
    pthread_mutex_t lock;
    char texts[FAILOVER_ADDRESSES_MAX][SUBNET_TEXT_MAX];
    size_t count;
} known = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void copy_known_addresses(void)
{
    pthread_mutex_lock(&known.lock);
    for (known.count = 0; known.count < failover.count; known.count++) {
        memcpy(known.texts[known.count], failover.addresses[known.count].text, SUBNET_TEXT_MAX);
    }
    pthread_mutex_unlock(&known.lock);
}

void host_failover_watch_standing(void (*read)(struct failover_standing *out))
{
    pthread_mutex_lock(&failover.lock);
    failover.read_standing = read;
    pthread_mutex_unlock(&failover.lock);
}

bool host_failover_is_used(void)
{
    pthread_mutex_lock(&known.lock);
    const bool used = known.count > 0;
    pthread_mutex_unlock(&known.lock);
    return used;
}

bool host_is_failover_address(const char *text)
{
    bool found = false;
    pthread_mutex_lock(&known.lock);
    for (size_t i = 0; i < known.count && !found; i++) {
        found = str_eq(known.texts[i], text);
    }
    pthread_mutex_unlock(&known.lock);
    return found;
}

/* ---- the list ---- */

static bool parse_failover_address(const struct stored_rule *rule, struct subnet *out)
{
    const Covey__V1__NetworkForward *forward = (const Covey__V1__NetworkForward *)rule->message;
    return failover_is_on(forward->config, forward->n_config) && packet_address_parse(rule->key, out) == 0;
}

static struct failover_address *find_address(const struct subnet *wanted)
{
    for (size_t i = 0; i < failover.count; i++) {
        if (subnet_contains(&failover.addresses[i].address, wanted)) {
            return &failover.addresses[i];
        }
    }
    return NULL;
}

static struct failover_address *add_address(const struct subnet *wanted)
{
    failover.addresses = xrealloc(failover.addresses, (failover.count + 1) * sizeof *failover.addresses);
    struct failover_address *address = &failover.addresses[failover.count++];
    *address = (struct failover_address){.address = *wanted, .socket = -1};
    subnet_text(wanted, false, address->text);
    failover.links_due = true;
    return address;
}

/* The turns depend on the address, so that the addresses spread over the members. */
static void copy_overlay(struct failover_address *address, const struct network *network)
{
    const struct overlay_state *state = network->driver_state;
    const OverlayTopology *topology = state->topology;
    const unsigned last_byte = address->address.address[address->address.family == AF_INET ? 3 : 15];
    address->wanted = true;
    address->network_up = network->up;
    address->network_current = state->has_nics;
    address->election.member = state->own->id;
    address->election.turns = (unsigned)topology->n_members;
    address->peers = xrealloc(address->peers, topology->n_members * sizeof *address->peers);
    address->peer_count = 0;
    hwaddr_parse(state->own->hwaddr, address->own_hwaddr);
    for (size_t i = 0; i < topology->n_members; i++) {
        if (topology->members[i] == state->own) {
            address->election.turn = (unsigned)((i + last_byte) % topology->n_members);
        } else {
            address->peers[address->peer_count].id = topology->members[i]->id;
            hwaddr_parse(topology->members[i]->hwaddr, address->peers[address->peer_count++].hwaddr);
        }
    }
}

/* This asks the kernel, because the address can be that of an earlier daemon, which the thread has not seen yet. */
static void delete_from_kernel(const struct subnet *address)
{
    struct ifaddrs *interfaces = NULL;
    struct failover_link link;
    if (getifaddrs(&interfaces) == 0) {
        failover_link_find(interfaces, address, &link);
        if (link.has_address) {
            failover_link_set_address(link.end.index, address, false, ERROR_IGNORED);
        }
        freeifaddrs(interfaces);
    }
}

static void delete_unwanted(void)
{
    const size_t before = failover.count;
    failover.count = 0;
    for (size_t i = 0; i < before; i++) {
        struct failover_address *address = &failover.addresses[i];
        if (address->wanted) {
            failover.addresses[failover.count++] = *address;
        } else if (address->election.holds) {
            failover_link_set_address(address->link.end.index, &address->address, false, ERROR_IGNORED);
            free(address->peers);
        } else {
            delete_from_kernel(&address->address);
            free(address->peers);
        }
    }
    if (failover.count < before) {
        failover.links_due = true;
        failover__apply_firewall(time_mono_ms());
    }
}

static bool has_topology(const struct network *network)
{
    const struct overlay_state *state = network->driver_state;
    return network->driver == &overlay_driver && state != NULL && state->topology != NULL;
}

/* Updates the addresses that the list has. With `adds`, it also adds the others. */
static void copy_addresses(const struct networks *all, bool adds)
{
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        const struct stored_rule *rule = has_topology(network) ? rule_store_forwards(all->rules, network->name) : NULL;
        for (; rule != NULL; rule = rule->hh.next) {
            struct subnet wanted;
            if (!parse_failover_address(rule, &wanted)) {
                continue;
            }
            struct failover_address *address = find_address(&wanted);
            if (address == NULL && adds && failover.count < FAILOVER_ADDRESSES_MAX) { /* The leader refuses more. */
                address = add_address(&wanted);
            }
            if (address != NULL) {
                copy_overlay(address, network);
            }
        }
    }
}

void failover__update(const struct networks *all)
{
    if (all->down) {
        return;
    }
    pthread_mutex_lock(&failover.lock);
    for (size_t i = 0; i < failover.count; i++) {
        failover.addresses[i].wanted = false;
    }
    if (failover.count > 0) {
        copy_addresses(all, false);
        delete_unwanted();
    }
    copy_addresses(all, true);
    copy_known_addresses();
    if (failover.count > 0 || failover.links_due) {
        failover__verify_firewall();
        failover__wake();
    }
    pthread_mutex_unlock(&failover.lock);
}

void failover__remove_network(const struct network *network)
{
    pthread_mutex_lock(&failover.lock);
    const struct stored_rule *rule = rule_store_forwards(network->all->rules, network->name);
    for (; rule != NULL; rule = rule->hh.next) {
        struct subnet unwanted;
        if (parse_failover_address(rule, &unwanted)) {
            struct failover_address *address = find_address(&unwanted);
            (address != NULL ? address : add_address(&unwanted))->wanted = false;
        }
    }
    delete_unwanted();
    copy_known_addresses();
    pthread_mutex_unlock(&failover.lock);
}

void failover__stop(void)
{
    failover__stop_thread();
    pthread_mutex_lock(&failover.lock);
    for (size_t i = 0; i < failover.count; i++) {
        free(failover.addresses[i].peers);
    }
    free(failover.addresses);
    failover.addresses = NULL;
    failover.count = 0;
    pthread_mutex_unlock(&failover.lock);
}

/* ---- draining ---- */

static bool awaits_successor(void)
{
    bool found = false;
    pthread_mutex_lock(&failover.lock);
    for (size_t i = 0; i < failover.count; i++) {
        found = found || (failover.addresses[i].election.holds && failover.addresses[i].peer_count > 0);
    }
    pthread_mutex_unlock(&failover.lock);
    return found;
}

static bool has_connections(void)
{
    struct conntrack_route released[FAILOVER_ADDRESSES_MAX];
    const int64_t now_ms = time_mono_ms();
    size_t count = 0;
    bool found = false;
    pthread_mutex_lock(&failover.lock);
    for (size_t i = 0; i < failover.count; i++) {
        const struct failover_address *address = &failover.addresses[i];
        if (!address->election.holds && address->released_ms != 0 &&
            now_ms - address->released_ms < FAILOVER_DRAIN_MS) {
            released[count++] = (struct conntrack_route){.listen = address->address, .drain_ms = FAILOVER_DRAIN_MS};
            found = found || now_ms - address->released_ms < SWITCH_MS;
        }
    }
    pthread_mutex_unlock(&failover.lock);
    return found || conntrack_find_wait(&(struct conntrack_routes){released, count}) > 0;
}

void failover__drain(bool patient)
{
    const int64_t start_ms = time_mono_ms();
    while (awaits_successor() && time_mono_ms() - start_ms < HANDOVER_MS) {
        usleep(DRAIN_POLL_MS * 1000);
    }
    if (awaits_successor()) {
        log_warn("failover.drain", "text=\"No other member has taken over a failover address\"");
    }
    while (patient && has_connections() && time_mono_ms() - start_ms < HANDOVER_MS + FAILOVER_DRAIN_MS) {
        usleep(DRAIN_POLL_MS * 1000);
    }
}

void host_failover_resign(bool patient)
{
    pthread_mutex_lock(&failover.lock);
    failover.resigning = true;
    if (failover.count > 0) {
        failover__wake();
    }
    pthread_mutex_unlock(&failover.lock);
    failover__drain(patient);
}
