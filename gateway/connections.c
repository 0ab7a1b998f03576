/* Who is connected, so that nobody takes all the room: when a kind of callers has used up its own, the connection of it that has asked nothing for longest is
 * closed for the new one. Four kinds have room of their own: local callers, known ones (the daemon trusted their certificate, login or token at its last call),
 * strangers, of whom no address has more than a part, and processes in containers, the same. Any thread; one lock, taken once per connection and not per request. */
#include "hub.h"
#include "request.h"
#include <poll.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>

static unsigned limits[PEER_KINDS], source_limits[PEER_KINDS]; /* set at the start; of one source: 0 = no limit of its own */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the rest, and kind/next/prev/closing of peers */
static struct peer *peers[PEER_KINDS];                   /* the newest first */
static unsigned counts[PEER_KINDS];                      /* without those that are being closed */
static char known[GATEWAY_KNOWN_CERTIFICATES][FINGERPRINT_SIZE];
static unsigned known_next; /* the place of the oldest */
static bool sweeping;       /* a job is posted */

void connections_init(void)
{
    struct rlimit files;
    unsigned part = getrlimit(RLIMIT_NOFILE, &files) == 0 && files.rlim_cur < GATEWAY_FILES ? (unsigned)files.rlim_cur : GATEWAY_FILES;
    limits[PEER_LOCAL] = GATEWAY_LOCAL_MAX * part / GATEWAY_FILES;
    limits[PEER_KNOWN] = GATEWAY_KNOWN_MAX * part / GATEWAY_FILES;
    limits[PEER_STRANGER] = GATEWAY_STRANGERS_MAX * part / GATEWAY_FILES;
    limits[PEER_GUEST] = GATEWAY_GUESTS_MAX * part / GATEWAY_FILES;
    source_limits[PEER_STRANGER] = GATEWAY_STRANGERS_OF_SOURCE_MAX * part / GATEWAY_FILES;
    source_limits[PEER_GUEST] = GATEWAY_GUESTS_OF_ONE_MAX * part / GATEWAY_FILES;
}

unsigned connections_tls_max(void)
{
    return limits[PEER_KNOWN] + limits[PEER_STRANGER] + GATEWAY_CONNECTIONS_SPARE;
}

static int known_find(const char *fingerprint)
{
    for (int i = 0; i < GATEWAY_KNOWN_CERTIFICATES; i++)
        if (strcmp(known[i], fingerprint) == 0)
            return i;
    return -1;
}

static void link_in(struct peer *peer, enum peer_kind kind)
{
    peer->kind = kind;
    peer->prev = NULL;
    peer->next = peers[kind];
    if (peer->next != NULL)
        peer->next->prev = peer;
    peers[kind] = peer;
    counts[kind]++;
}

static void link_out(struct peer *peer)
{
    if (peer->prev != NULL)
        peer->prev->next = peer->next;
    else
        peers[peer->kind] = peer->next;
    if (peer->next != NULL)
        peer->next->prev = peer->prev;
    if (!peer->closing)
        counts[peer->kind]--;
}

/* Closes the one that has been idle for longest (of one source unless 0). Strangers and guests that ask go too when none is idle. */
static void make_room(enum peer_kind kind, uint64_t source)
{
    struct peer *idle = NULL, *asking = NULL;
    for (struct peer *peer = peers[kind]; peer != NULL; peer = peer->next) {
        if (peer->closing || (source != 0 && peer->source != source))
            continue;
        struct peer **oldest = atomic_load_explicit(&peer->asking, memory_order_relaxed) ? &asking : &idle;
        if (*oldest == NULL || atomic_load_explicit(&peer->since_ms, memory_order_relaxed) <= atomic_load_explicit(&(*oldest)->since_ms, memory_order_relaxed))
            *oldest = peer;
    }
    struct peer *gone = idle != NULL ? idle : source_limits[kind] > 0 ? asking : NULL;
    if (gone == NULL)
        return;
    gone->closing = true;
    counts[kind]--;
    shutdown(gone->fd, SHUT_RDWR); /* its server thread sees the end and closes; the descriptor lives until connection_remove() */
}

static unsigned count_source(enum peer_kind kind, uint64_t source)
{
    unsigned count = 0;
    for (const struct peer *peer = peers[kind]; peer != NULL; peer = peer->next)
        count += !peer->closing && peer->source == source;
    return count;
}

static void add_locked(struct peer *peer, enum peer_kind kind)
{
    unsigned most = source_limits[kind];
    if (most > 0 && counts[kind] >= most && count_source(kind, peer->source) >= most)
        make_room(kind, peer->source);
    else if (counts[kind] >= limits[kind])
        make_room(kind, 0);
    link_in(peer, kind);
}

/* libmicrohttpd misses the end of a connection that came together with a part of a request. Ending its input once more makes it look. */
static void sweep(void *unused)
{
    (void)unused;
    pthread_mutex_lock(&lock);
    sweeping = false;
    for (int kind = 0; kind < PEER_KINDS; kind++) {
        for (struct peer *peer = peers[kind]; peer != NULL; peer = peer->next) {
            struct pollfd end = {peer->fd, POLLRDHUP, 0};
            if (poll(&end, 1, 0) == 1)
                shutdown(peer->fd, SHUT_RD);
            sweeping = !hub_stopping();
        }
    }
    if (sweeping)
        hub_post(GATEWAY_SWEEP_MS, sweep, NULL);
    pthread_mutex_unlock(&lock);
}

void connection_add(struct peer *peer)
{
    atomic_init(&peer->since_ms, time_mono_ms());
    pthread_mutex_lock(&lock);
    if (!sweeping) {
        sweeping = true;
        hub_post(GATEWAY_SWEEP_MS, sweep, NULL);
    }
    add_locked(peer, peer->kind);
    pthread_mutex_unlock(&lock);
}

void connection_remove(struct peer *peer)
{
    pthread_mutex_lock(&lock);
    link_out(peer);
    pthread_mutex_unlock(&lock);
}

static void change_kind(struct peer *peer, enum peer_kind kind)
{
    if (peer->kind == kind || peer->closing)
        return;
    link_out(peer);
    add_locked(peer, kind);
}

void connection_recognise(struct peer *peer)
{
    if (peer->fingerprint[0] == '\0')
        return;
    pthread_mutex_lock(&lock);
    if (known_find(peer->fingerprint) >= 0)
        change_kind(peer, PEER_KNOWN);
    pthread_mutex_unlock(&lock);
}

static void trust(struct peer *peer, bool trusted)
{
    if (!peer->tls || peer->fingerprint[0] == '\0' || trusted == (peer->kind == PEER_KNOWN)) /* the kind changes only here and before the call */
        return;
    pthread_mutex_lock(&lock);
    int at = known_find(peer->fingerprint);
    if (trusted && at < 0) {
        memcpy(known[known_next], peer->fingerprint, sizeof(known[0]));
        known_next = (known_next + 1) % GATEWAY_KNOWN_CERTIFICATES;
    } else if (!trusted && at >= 0) {
        known[at][0] = '\0';
    }
    change_kind(peer, trusted ? PEER_KNOWN : PEER_STRANGER);
    pthread_mutex_unlock(&lock);
}

void connection_judged(struct request *r, int status, const struct error *err)
{
    if (r->peer->kind == PEER_GUEST || r->match.route->method->access == RPC_ACCESS_ANYONE)
        return;
    if (status == STATUS_OK)
        trust(r->peer, true);
    else if (err->cause == CAUSE_STRANGER || err->cause == CAUSE_TOKEN)
        trust(r->peer, false);
}
