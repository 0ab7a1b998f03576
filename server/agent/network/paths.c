/* See paths.h. A probe is a full-sized ARP request or neighbor solicitation, or on a LAN an echo request. The peer's
 * kernel answers without its daemon. Runs on the watcher's thread. */
#include "paths.h"

#include <netinet/in.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    ROUND_MS = 5000,
    CONFIRM_ROUND_MS = 2000, /* while a silent peer has not been reported yet */
    /* A round takes turns among the networks until it has this many paths, and again among those with a silent peer. */
    ROUND_PATHS = 100,
    SENDS_MAX = 2, /* of each probe in one round */
    ANSWER_MS = 250,
    NAMED_PEERS_MAX = 3, /* in a condition; the others are counted */
};

static const struct path_prober *const probers[] = {&overlay_prober, &lan_prober};
enum { PROBER_COUNT = sizeof probers / sizeof(const struct path_prober *) };

/* ---- probes ---- */

/* The paths that one socket serves. */
struct channel {
    int family, socket; /* as in struct path */
    int fd;
};

static bool is_open(const struct path *path, const struct channel *channel)
{
    return !path->answered && path->address.family == channel->family && path->socket == channel->socket;
}

static size_t count_open(const struct path_round *round, const struct channel *channel)
{
    size_t count = 0;
    for (size_t i = 0; i < round->count; i++) {
        count += is_open(&round->paths[i], channel);
    }
    return count;
}

static void send_probes(const struct channel *channel, const struct path_round *round, uint8_t *frame)
{
    for (size_t i = 0; i < round->count; i++) {
        const struct path *path = &round->paths[i];
        if (is_open(path, channel)) {
            if (channel->family != AF_PACKET) {
                neighbor_write_query(&path->link, &path->address, true, frame);
            }
            neighbor_send(channel->fd, channel->family, path->link.index, path->hwaddr, frame, path->mtu);
        }
    }
}

static void receive_answers(const struct channel *channel, struct path_round *round)
{
    const int64_t end = time_mono_ms() + ANSWER_MS;
    for (int64_t left = ANSWER_MS; left > 0 && count_open(round, channel) > 0; left = end - time_mono_ms()) {
        struct pollfd wanted = {.fd = channel->fd, .events = POLLIN};
        struct neighbor_message answer;
        if (poll(&wanted, 1, (int)left) <= 0 || !neighbor_receive(channel->fd, channel->family, &answer)) {
            continue;
        }
        for (size_t i = 0; i < round->count; i++) {
            struct path *path = &round->paths[i];
            path->answered = path->answered || (is_open(path, channel) && answer.index == path->link.index &&
                                                memcmp(answer.source, path->hwaddr, MAC_BYTES) == 0);
        }
    }
}

/* Returns false if this host cannot probe. */
static bool probe(struct path_round *round, int family, int socket)
{
    struct channel channel = {.family = family, .socket = socket};
    if (count_open(round, &channel) == 0) {
        return true;
    }
    channel.fd = socket >= 0 ? socket : neighbor_open(family, 0, false);
    if (channel.fd < 0) {
        return false;
    }
    uint8_t *frame = xcalloc(1, NETWORK_MTU_MAX);
    for (int i = 0; i < SENDS_MAX; i++) {
        send_probes(&channel, round, frame);
        receive_answers(&channel, round);
    }
    free(frame);
    if (socket < 0) {
        close(channel.fd);
    }
    return true;
}

/* The paths outside the host's namespace share one socket, and use echoes. */
static bool probe_all(struct path_round *round)
{
    int other = -1;
    for (size_t i = 0; i < round->count && other < 0; i++) {
        other = round->paths[i].socket;
    }
    return probe(round, AF_INET, -1) && probe(round, AF_INET6, -1) && (other < 0 || probe(round, AF_PACKET, other));
}

/* ---- choosing paths: the lock is held ---- */

struct probed_network {
    struct network *network;
    const struct path_prober *prober;
    struct path_state *state; /* NULL if the network is not probed */
};

static struct probed_network find_prober(struct network *network)
{
    struct probed_network found = {.network = network};
    for (size_t i = 0; i < PROBER_COUNT && found.state == NULL; i++) {
        found.prober = probers[i];
        found.state = probers[i]->find_state(network);
    }
    return found;
}

void paths__add(struct path_round *round, const struct path *path)
{
    round->paths = arena_grow(&round->arena, round->paths, round->count, sizeof *path);
    round->paths[round->count++] = *path;
}

/* Adds the networks that have waited longest, among those with or without a silent peer. */
static void choose_paths(const struct networks *all, bool with_silent_peers, int64_t now_ms, struct path_round *round)
{
    for (size_t members = 0; members < ROUND_PATHS;) {
        struct probed_network oldest = {0};
        for (struct network *network = all->all; network != NULL; network = network->hh.next) {
            const struct probed_network one = find_prober(network);
            if (one.state != NULL && (json_object_size(one.state->silent_peers) > 0) == with_silent_peers &&
                one.state->probed_ms < (oldest.state != NULL ? oldest.state->probed_ms : now_ms)) {
                oldest = one;
            }
        }
        if (oldest.state == NULL) {
            return;
        }
        oldest.state->probed_ms = now_ms;
        members += oldest.prober->add_paths(oldest.network, round);
    }
}

/* ---- the results: the lock is held ---- */

bool paths__has_silent_peer(const struct path_state *state, int64_t least, int64_t most)
{
    const char *name = NULL;
    const json_t *misses = NULL;
    json_object_foreach(state->silent_peers, name, misses)
    {
        if (json_integer_value(misses) >= least && json_integer_value(misses) <= most) {
            return true;
        }
    }
    return false;
}

const char *paths__name_silent_peers(const struct path_state *state, struct arena *arena)
{
    const char *peers = NULL;
    const char *name = NULL;
    const json_t *misses = NULL;
    size_t count = 0;
    json_object_foreach(state->silent_peers, name, misses)
    {
        if (json_integer_value(misses) >= MISSES_TO_REPORT && count++ < NAMED_PEERS_MAX) {
            peers = peers != NULL ? arena_printf(arena, "%s, %s", peers, name) : arena_strdup(arena, name);
        }
    }
    return count > NAMED_PEERS_MAX ? arena_printf(arena, "%s and %zu more", peers, count - NAMED_PEERS_MAX) : peers;
}

const char *paths__list_silent_peers(const struct path_state *state, struct arena *arena)
{
    const char *list = "", *name = NULL;
    const json_t *misses = NULL;
    json_object_foreach(state->silent_peers, name, misses)
    {
        if (json_integer_value(misses) >= MISSES_TO_REPORT) {
            list = arena_printf(arena, "%s%s%s", list, *list != '\0' ? " " : "", name);
        }
    }
    return list;
}

static void count_misses(const struct network *network, struct path_state *state, struct path_round *round)
{
    json_t *silent = json_object();
    for (size_t i = 0; i < round->count; i++) {
        const struct path *path = &round->paths[i];
        const char *name = !path->answered && str_eq(path->network, network->name)
                               ? network->all->online_name(path->member, &round->arena)
                               : NULL;
        if (name != NULL) {
            const json_int_t misses = json_integer_value(json_object_get(state->silent_peers, name)) + 1;
            json_object_set_new(silent, name, json_integer(misses));
        }
    }
    json_decref(state->silent_peers);
    state->silent_peers = silent;
}

/* Returns whether a silent peer awaits confirmation. */
static bool record_results(const struct networks *all, int64_t now_ms, struct path_round *round)
{
    bool unconfirmed = false;
    for (struct network *network = all->all; network != NULL; network = network->hh.next) {
        const struct probed_network one = find_prober(network);
        if (one.state != NULL && one.state->probed_ms == now_ms) {
            count_misses(network, one.state, round);
            unconfirmed = unconfirmed || paths__has_silent_peer(one.state, 1, MISSES_TO_REPORT - 1);
            one.prober->conclude(network, round);
        }
    }
    return unconfirmed;
}

int64_t paths__check(struct host *host, int64_t *due_ms)
{
    struct networks *all = host->networks;
    const int64_t now_ms = time_mono_ms();
    struct path_round round = {0};
    if (now_ms < *due_ms) {
        return *due_ms - now_ms;
    }
    arena_init(&round.arena);
    pthread_mutex_lock(&all->lock);
    const bool active = all->online_name != NULL && all->all != NULL && !all->down && !all->stopping;
    const int64_t check_ms = all->repair.due_ms;
    if (active) {
        choose_paths(all, true, now_ms, &round);
        choose_paths(all, false, now_ms, &round);
    }
    pthread_mutex_unlock(&all->lock);
    const bool probed = active && probe_all(&round);
    pthread_mutex_lock(&all->lock);
    const bool unconfirmed = probed && record_results(all, now_ms, &round);
    pthread_mutex_unlock(&all->lock);
    arena_clear(&round.arena);
    for (size_t i = 0; i < PROBER_COUNT && probed; i++) {
        if (probers[i]->end_round != NULL) {
            probers[i]->end_round(host);
        }
    }
    /* An idle member wakes once for both this and the periodic check. */
    *due_ms = unconfirmed                            ? now_ms + CONFIRM_ROUND_MS
              : check_ms > now_ms + CONFIRM_ROUND_MS ? check_ms
                                                     : now_ms + ROUND_MS;
    const int64_t left_ms = *due_ms - time_mono_ms();
    return !active ? -1 : left_ms > 0 ? left_ms : 0;
}

void host_networks_watch_members(struct host *host, const char *(*online_name)(uint64_t member, struct arena *arena))
{
    pthread_mutex_lock(&host->networks->lock);
    host->networks->online_name = online_name;
    pthread_mutex_unlock(&host->networks->lock);
}
