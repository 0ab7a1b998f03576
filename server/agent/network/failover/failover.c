/* The thread that runs the elections of this host's failover addresses; see failover.h. It holds the lock except while
 * it waits, and never takes the lock of the host's networks, which can be held for seconds. */
#include "failover_private.h"

#include "server/agent/network/network_private.h"
#include "server/agent/system/netlink.h"

#include <errno.h>
#include <poll.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum {
    STANDING_MS = 200,       /* between two readings of the member's standing */
    LEADER_CHANGE_MS = 4000, /* for which a member must have or lack a leader before its priority follows */
    LINKS_MS = 250,          /* the shortest time between two readings of the interfaces */
    FRAMES_MAX = 4096,       /* from one socket in one step, so that a flood cannot stop the queries */
    PASS_MS = FAILOVER_DRAIN_MS + 1000,
};

struct failover failover = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct link_socket {
    int fd, family, index;
    bool used;
};

/* The first four fields are protected by the lock, and the others belong to the thread. */
static struct runner {
    bool started, stopping;
    pthread_t thread;
    int wake_fd;

    int link_events;
    bool links_changed;
    int64_t links_read_ms;
    struct ifaddrs *interfaces;
    struct link_socket sockets[2 * FAILOVER_ADDRESSES_MAX]; /* the old and the new ones, while links change */
    size_t socket_count;
    bool has_leader, had_leader;
    int64_t leader_agrees_ms; /* when `has_leader` was last true to the facts */
} runner;

/* ---- links ---- */

static int find_socket(int family, int index)
{
    for (size_t i = 0; i < runner.socket_count; i++) {
        if (runner.sockets[i].family == family && runner.sockets[i].index == index) {
            runner.sockets[i].used = true;
            return runner.sockets[i].fd;
        }
    }
    const int fd = neighbor_open(family, index, true);
    if (fd >= 0) {
        covey_assert(runner.socket_count < countof(runner.sockets));
        runner.sockets[runner.socket_count++] = (struct link_socket){fd, family, index, true};
    }
    return fd;
}

static void close_unused_sockets(void)
{
    size_t kept = 0;
    for (size_t i = 0; i < runner.socket_count; i++) {
        if (runner.sockets[i].used) {
            runner.sockets[i].used = false;
            runner.sockets[kept++] = runner.sockets[i];
        } else {
            close(runner.sockets[i].fd);
        }
    }
    runner.socket_count = kept;
}

/* The kernel's copy follows the election. One that has the address when this member starts was the holder before. */
static void follow_link(struct failover_address *address, int64_t now_ms)
{
    struct failover_link link;
    failover_link_find(runner.interfaces, &address->address, &link);
    const bool usable = link.end.index != 0 && link.has_carrier && !link.is_hosts_own;
    const int fd = usable ? find_socket(address->address.family, link.end.index) : -1;
    if (usable && fd < 0) {
        error_errno(&address->failure, errno, "Failed to open a packet socket on %s", link.name);
    } else if (link.is_hosts_own) {
        error_set(&address->failure, STATUS_FAILED_PRECONDITION, "The host has this address as one of its own");
    } else if (fd != address->socket || fd < 0) {
        address->failure = (struct error)ERROR_INIT;
    }
    if (address->election.holds && link.end.index != address->link.end.index) {
        failover_link_set_address(address->link.end.index, &address->address, false, ERROR_IGNORED);
    }
    if (fd != address->socket) {
        election_start(&address->election, fd >= 0 && link.has_address, now_ms);
    }
    address->link = link;
    address->socket = fd;
    if (link.has_address != address->election.holds &&
        failover_link_set_address(link.end.index, &address->address, address->election.holds, &address->failure) !=
            STATUS_OK) {
        election_start(&address->election, false, now_ms);
    }
}

static void read_links(int64_t now_ms)
{
    struct ifaddrs *interfaces = NULL;
    runner.links_changed = runner.link_events < 0 || netlink__drain(runner.link_events) || runner.links_changed;
    if (!failover.links_due && (!runner.links_changed || now_ms - runner.links_read_ms < LINKS_MS)) {
        return;
    }
    runner.links_read_ms = now_ms;
    failover.links_due = false;
    runner.links_changed = getifaddrs(&interfaces) != 0;
    if (runner.links_changed) {
        return;
    }
    freeifaddrs(runner.interfaces);
    runner.interfaces = interfaces;
    for (size_t i = 0; i < failover.count; i++) {
        follow_link(&failover.addresses[i], now_ms);
    }
    close_unused_sockets();
}

/* ---- priorities ---- */

/* An election of the leader moves no address, and a member that returns from a partition loses against the holder. */
static void set_priorities(int64_t now_ms)
{
    struct failover_standing standing = {0};
    if (failover.read_standing != NULL) {
        failover.read_standing(&standing);
    }
    if (standing.has_leader == runner.has_leader || !runner.had_leader ||
        now_ms - runner.leader_agrees_ms >= LEADER_CHANGE_MS) {
        runner.has_leader = standing.has_leader;
        runner.leader_agrees_ms = now_ms;
    }
    runner.had_leader = runner.had_leader || runner.has_leader;
    for (size_t i = 0; i < failover.count; i++) {
        struct failover_address *address = &failover.addresses[i];
        const bool isolated = !runner.has_leader || !address->network_current;
        address->election.offline_ms = standing.offline_ms;
        if (failover.resigning || !address->network_up) {
            address->election.priority = PRIORITY_RESIGNING;
        } else if (standing.evacuated) {
            address->election.priority = isolated ? PRIORITY_ISOLATED_EVACUATED : PRIORITY_EVACUATED;
        } else {
            address->election.priority = isolated ? PRIORITY_ISOLATED : PRIORITY_NORMAL;
        }
    }
}

/* ---- receiving ---- */

static void pass_connections(struct failover_address *address, int64_t now_ms)
{
    address->predecessor = address->advertiser;
    address->passes_until_ms = subnet_contains(&address->link.end.own, &address->advertiser) ? now_ms + PASS_MS : 0;
}

/* A holder whose daemon was down when this member started has sent no advert. Any address with its MAC address will do
 * as the next hop, except one that this member may take over. */
static void pass_connections_to_answerer(struct failover_address *address, int64_t now_ms)
{
    const bool found =
        failover_link_find_neighbor(&address->link, address->answerer, host_is_failover_address, &address->predecessor);
    address->passes_until_ms = found ? now_ms + PASS_MS : 0;
}

static void hear_advert(struct failover_address *address, const struct neighbor_advert *advert, int64_t now_ms)
{
    const struct failover_peer *peer = NULL;
    for (size_t i = 0; i < address->peer_count; i++) {
        peer = memcmp(address->peers[i].hwaddr, advert->sender, MAC_BYTES) == 0 ? &address->peers[i] : peer;
    }
    address->fenced = address->fenced || peer != NULL;
    if (peer == NULL || advert->holds == 0) {
        return;
    }
    const bool held = address->election.holds;
    address->advertiser = address->address;
    memcpy(address->advertiser.address, advert->address, sizeof advert->address);
    election_hear_advert(&address->election, peer->id, advert->priority, now_ms);
    if (held && address->election.holds && address->passes_until_ms == 0) {
        pass_connections(address, now_ms);
    } else if (held && !address->election.holds) {
        failover_link_set_address(address->link.end.index, &address->address, false, ERROR_IGNORED);
        address->released_ms = now_ms;
        log_info("failover.released", "address=%s member=%llu", address->text, (unsigned long long)peer->id);
    }
}

static void hear(const struct neighbor_message *message, int64_t now_ms)
{
    for (size_t i = 0; i < failover.count && message->kind != NEIGHBOR_OTHER; i++) {
        struct failover_address *address = &failover.addresses[i];
        if (address->socket < 0 || address->link.end.index != message->index ||
            !subnet_contains(&address->address, &message->target)) {
            continue;
        }
        if (message->kind == NEIGHBOR_ADVERT) {
            hear_advert(address, &message->advert, now_ms);
        } else if (message->kind == NEIGHBOR_QUERY) {
            election_hear_query(&address->election, message->unicast);
        } else if (!address->election.holds || !failover_link_is_own_hwaddr(runner.interfaces, message->source)) {
            /* The kernel also answers on a second interface that is on the same link. */
            memcpy(address->answerer, message->source, MAC_BYTES);
            election_hear_answer(&address->election);
        }
    }
}

static void receive_frames(void)
{
    const int64_t now_ms = time_mono_ms();
    for (size_t i = 0; i < runner.socket_count; i++) {
        const struct link_socket *socket = &runner.sockets[i];
        struct neighbor_message message;
        for (size_t count = 0; count < FRAMES_MAX && neighbor_receive(socket->fd, socket->family, &message); count++) {
            hear(&message, now_ms);
        }
    }
}

/* ---- acting ---- */

static void send_frames(const struct failover_address *address, unsigned actions)
{
    static const uint8_t unknown[MAC_BYTES];
    const struct neighbor_link *link = &address->link.end;
    const int family = address->address.family;
    uint8_t frame[NEIGHBOR_FRAME_BYTES_MAX];
    if ((actions & (ELECTION_ADVERTISE | ELECTION_FENCE)) != 0) {
        struct neighbor_advert advert = {.priority = (uint8_t)address->election.advertised,
                                         .holds = address->election.holds};
        memcpy(advert.sender, address->own_hwaddr, MAC_BYTES);
        memcpy(advert.address, link->own.address, sizeof advert.address);
        const bool announces = (actions & ELECTION_ANNOUNCE) != 0;
        neighbor_send(address->socket, family, link->index, NULL, frame,
                      neighbor_write_advert(link, &address->address, &advert, announces, frame));
    }
    if ((actions & (ELECTION_QUERY_HOLDER | ELECTION_QUERY_ALL)) != 0) {
        const bool unicast =
            (actions & ELECTION_QUERY_HOLDER) != 0 && memcmp(address->answerer, unknown, MAC_BYTES) != 0;
        neighbor_send(address->socket, family, link->index, unicast ? address->answerer : NULL, frame,
                      neighbor_write_query(link, &address->address, false, frame));
    }
}

static void claim(struct failover_address *address, int64_t now_ms)
{
    address->failure = (struct error)ERROR_INIT;
    if (failover_link_set_address(address->link.end.index, &address->address, true, &address->failure) != STATUS_OK) {
        error_prefix(&address->failure, "Failed to add the address to %s", address->link.name);
        election_start(&address->election, false, now_ms);
        return;
    }
    election_claim(&address->election, now_ms);
    log_info("failover.claimed", "address=%s interface=%s", address->text, address->link.name);
}

/* The tables are ready before a claim. Another member may have been faster meanwhile, so the sockets are read again. */
static void claim_addresses(int64_t now_ms)
{
    bool prepared[FAILOVER_ADDRESSES_MAX] = {0};
    for (size_t i = 0; i < failover.count; i++) {
        struct failover_address *address = &failover.addresses[i];
        prepared[i] = election_wants_claim(&address->election, now_ms);
        if (prepared[i] && election_has_predecessor(&address->election, now_ms)) {
            (election_knows_predecessor(&address->election) ? pass_connections : pass_connections_to_answerer)(address,
                                                                                                               now_ms);
        } else if (!address->election.holds || now_ms >= address->passes_until_ms) {
            address->passes_until_ms = 0;
        }
    }
    failover__apply_firewall(now_ms);
    receive_frames();
    for (size_t i = 0; i < failover.count; i++) {
        if (prepared[i] && election_wants_claim(&failover.addresses[i].election, now_ms)) {
            claim(&failover.addresses[i], now_ms);
        }
    }
}

/* Returns the time of the next step. */
static int64_t take_step(void)
{
    int64_t now_ms = time_mono_ms();
    set_priorities(now_ms);
    read_links(now_ms);
    receive_frames();
    claim_addresses(now_ms);
    now_ms = time_mono_ms();
    int64_t next_ms = (now_ms / STANDING_MS + 1) * STANDING_MS;
    for (size_t i = 0; i < failover.count; i++) {
        struct failover_address *address = &failover.addresses[i];
        if (address->socket >= 0) {
            send_frames(address, election_step(&address->election, now_ms));
            const int64_t due_ms = election_next_ms(&address->election);
            next_ms = due_ms < next_ms ? due_ms : next_ms;
        }
    }
    return next_ms;
}

/* ---- the thread ---- */

/* Frames are handled as they arrive, and can bring the step forward. */
static void wait_for_step(int64_t next_ms)
{
    struct pollfd fds[1 + countof(runner.sockets)] = {{.fd = runner.wake_fd, .events = POLLIN}};
    for (size_t i = 0; i < runner.socket_count; i++) {
        fds[1 + i] = (struct pollfd){.fd = runner.sockets[i].fd, .events = POLLIN};
    }
    const bool idle = failover.count == 0;
    for (int64_t left_ms = next_ms - time_mono_ms(); (idle || left_ms > 0) && fds[0].revents == 0;
         left_ms = next_ms - time_mono_ms()) {
        pthread_mutex_unlock(&failover.lock);
        (void)poll(fds, 1 + runner.socket_count, idle ? -1 : (int)left_ms); /* A failure only shortens the wait. */
        pthread_mutex_lock(&failover.lock);
        receive_frames();
        for (size_t i = 0; i < failover.count; i++) {
            const int64_t due_ms = election_next_ms(&failover.addresses[i].election);
            next_ms = failover.addresses[i].socket >= 0 && due_ms < next_ms ? due_ms : next_ms;
        }
    }
    eventfd_t count = 0;
    (void)eventfd_read(runner.wake_fd, &count); /* It fails if nobody has written. */
}

static void *run_elections(void *ud)
{
    pthread_setname_np(pthread_self(), "failover");
    runner.link_events = -1;
    host_links_subscribe(&runner.link_events, ERROR_IGNORED); /* Without them, the links are read periodically. */
    pthread_mutex_lock(&failover.lock);
    while (!runner.stopping) {
        wait_for_step(take_step());
    }
    pthread_mutex_unlock(&failover.lock);
    close_unused_sockets();
    freeifaddrs(runner.interfaces);
    if (runner.link_events >= 0) {
        close(runner.link_events);
    }
    return NULL;
}

void failover__wake(void)
{
    if (runner.started) {
        (void)eventfd_write(runner.wake_fd, 1); /* It fails only if a wake-up is pending. */
        return;
    }
    runner.wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    runner.started = runner.wake_fd >= 0 && pthread_create(&runner.thread, NULL, run_elections, NULL) == 0;
    if (!runner.started) { /* The next update tries again. */
        error_set(&failover.failure, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
        if (runner.wake_fd >= 0) {
            close(runner.wake_fd);
        }
    }
}

void failover__stop_thread(void)
{
    pthread_mutex_lock(&failover.lock);
    const bool started = runner.stopping = runner.started;
    if (started) {
        failover__wake();
    }
    pthread_mutex_unlock(&failover.lock);
    if (started) {
        pthread_join(runner.thread, NULL);
        close(runner.wake_fd);
        pthread_mutex_lock(&failover.lock);
        memset(&runner, 0, sizeof runner);
        pthread_mutex_unlock(&failover.lock);
    }
}
