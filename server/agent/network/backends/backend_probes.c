/* See backend_probes.h.
 *
 * A TCP port answers by accepting a connection. A UDP port need not answer an empty datagram, so it counts as open if
 * no error comes back, and a TCP connection that is sent after the datagram shows that its host is alive. */
#include "backend_probes.h"

#include "conntrack.h"
#include "server/agent/network/overlay/overlay.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum {
    PROBES_MAX = 2048, /* at the same time; the others wait for their turn */
    ROUND_GAP_MS = 10, /* each round looks at all backends, so results are collected for this long */
    RETRY_MS = 1000,   /* of a probe that could not be sent */
    FILE_BYTES_MAX = 64 << 20,
};

struct probe {
    char *network, *listen, *key;
    uint64_t serial;
    int tcp, udp; /* sockets, or -1 */
    int64_t begun_ms, until_ms;
    bool ended, answered;
};

/* Belongs to the thread. */
struct probes {
    struct probe items[PROBES_MAX];
    struct pollfd fds[PROBES_MAX + 1];
    size_t count;
};

/* ---- one probe ---- */

/* The socket is bound to the overlay, so that no probe follows the default route while the bridge lacks its own. */
int backends__open_socket(const char *network, int family, int type)
{
    const int priority = BACKEND_PROBE_PRIORITY;
    const int fd = socket(family, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) {
        return -1;
    }
    if (setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, network, (socklen_t)strlen(network)) != 0 ||
        setsockopt(fd, SOL_SOCKET, SO_PRIORITY, &priority, sizeof priority) != 0) {
        close(fd);
        return -1;
    }
    return fd;
}

static void close_sockets(const struct probe *probe)
{
    if (probe->tcp >= 0) {
        close(probe->tcp);
    }
    if (probe->udp >= 0) {
        close(probe->udp);
    }
}

static void free_probe(struct probe *probe)
{
    close_sockets(probe);
    free(probe->network);
    free(probe->listen);
    free(probe->key);
}

/* Returns false if this host cannot probe now, which says nothing about the backend. */
static bool begin_probe(const struct balancer_state *balancer, struct backend *backend, struct probe *out)
{
    struct sockaddr_storage storage;
    const socklen_t length = overlay__socket_address(backend->address, backend->port, &storage);
    const struct sockaddr *to = (const struct sockaddr *)&storage;
    *out = (struct probe){.serial = backend->serial,
                          .tcp = backends__open_socket(balancer->network, storage.ss_family, SOCK_STREAM),
                          .udp = backend->udp ? backends__open_socket(balancer->network, storage.ss_family, SOCK_DGRAM)
                                              : -1};
    if (out->tcp < 0 || (backend->udp && out->udp < 0)) {
        close_sockets(out);
        return false;
    }
    out->network = xstrdup(balancer->network);
    out->listen = xstrdup(balancer->listen);
    out->key = xstrdup(backend->key);
    out->begun_ms = time_mono_ms();
    out->until_ms = out->begun_ms + backend_begin_probe(balancer, backend);
    out->ended = (backend->udp && (connect(out->udp, to, length) != 0 || send(out->udp, "", 0, 0) != 0)) ||
                 (connect(out->tcp, to, length) != 0 && errno != EINPROGRESS);
    return true;
}

int backends__socket_error(int fd)
{
    int error = 0;
    socklen_t length = sizeof error;
    return getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &length) == 0 ? error : errno;
}

/* `connected`: the attempt to connect has ended, in whichever way. */
static bool has_answered(const struct probe *probe, bool connected)
{
    const int error = connected ? backends__socket_error(probe->tcp) : ETIMEDOUT;
    char byte = 0;
    if (probe->udp < 0) {
        return error == 0 || error == ECONNRESET || error == EPIPE; /* The last two follow an accepted connection. */
    }
    return recv(probe->udp, &byte, sizeof byte, 0) >= 0 || (errno == EAGAIN && (error == 0 || error == ECONNREFUSED));
}

/* ---- the firewall ---- */

/* Returns a new object like `forwards` of struct rule_changes, and clears the flags. */
static json_t *take_changes(struct backend_prober *prober)
{
    json_t *changes = json_object();
    for (struct balancer_state *one = prober->states.balancers; one != NULL; one = one->hh.next) {
        if (!one->changed) {
            continue;
        }
        if (json_object_get(changes, one->network) == NULL) {
            json_object_set_new(changes, one->network, json_object());
        }
        json_object_set_new(json_object_get(changes, one->network), one->listen, json_true());
        one->changed = false;
        prober->unsaved = true;
    }
    return changes;
}

int backends__apply(struct networks *all, struct error *err)
{
    json_t *changes = take_changes(all->backends);
    const char *name = NULL;
    json_t *addresses = NULL;
    int status = STATUS_OK;
    json_object_foreach(changes, name, addresses)
    {
        const struct network *network = NULL;
        struct error why = ERROR_INIT;
        HASH_FIND_STR(all->all, name, network);
        if (network != NULL && network->up && !all->down && firewall__apply(network, addresses, &why) != STATUS_OK) {
            repair__schedule_now(all);
            *err = why;
            status = (int)why.code;
        }
    }
    json_decref(changes);
    return status;
}

/* ---- the thread ---- */

static bool can_probe(const struct networks *all, const struct balancer_state *balancer)
{
    const struct network *network = NULL;
    HASH_FIND_STR(all->all, balancer->network, network);
    return network != NULL && network->up && network->driver == &overlay_driver && !all->down &&
           ((const struct overlay_state *)network->driver_state)->has_addresses;
}

/* Returns when the next probe is due. */
static int64_t begin_due_probes(const struct networks *all, struct probes *probes)
{
    const int64_t now_ms = time_mono_ms();
    int64_t next_ms = INT64_MAX;
    for (const struct balancer_state *one = all->backends->states.balancers; one != NULL; one = one->hh.next) {
        for (struct backend *backend = one->backends; backend != NULL; backend = backend->hh.next) {
            if (backend->due_ms <= now_ms && probes->count == PROBES_MAX) {
                continue; /* The end of a probe begins the next round. */
            }
            if (backend->due_ms <= now_ms) {
                if (can_probe(all, one) && begin_probe(one, backend, &probes->items[probes->count])) {
                    probes->count++;
                } else {
                    backend->due_ms = now_ms + RETRY_MS;
                }
            }
            next_ms = backend->due_ms < next_ms ? backend->due_ms : next_ms;
        }
    }
    return next_ms;
}

static void await_results(int wake_fd, struct probes *probes, int64_t until_ms)
{
    for (size_t i = 0; i < probes->count; i++) {
        const struct probe *probe = &probes->items[i];
        const int64_t end_ms = probe->ended ? 0 : probe->until_ms;
        probes->fds[i] = (struct pollfd){.fd = probe->tcp, .events = POLLOUT};
        until_ms = end_ms < until_ms ? end_ms : until_ms;
    }
    probes->fds[probes->count] = (struct pollfd){.fd = wake_fd, .events = POLLIN};
    const int64_t left_ms = until_ms - time_mono_ms();
    if (poll(probes->fds, probes->count + 1, until_ms == INT64_MAX ? -1 : left_ms > 0 ? (int)left_ms : 0) < 0) {
        return;
    }
    eventfd_t wakes = 0;
    (void)eventfd_read(wake_fd, &wakes); /* It fails if there were none. */
    const int64_t now_ms = time_mono_ms();
    for (size_t i = 0; i < probes->count; i++) {
        struct probe *probe = &probes->items[i];
        if (!probe->ended && (probes->fds[i].revents != 0 || now_ms >= probe->until_ms)) {
            probe->ended = true;
            probe->answered = has_answered(probe, probes->fds[i].revents != 0);
        }
    }
}

/* Adds the backend to `lost` if it has stopped answering. */
static void record_result(struct backend_states *states, const struct probe *probe, struct conntrack_routes *lost)
{
    struct balancer_state *balancer = backend_states_find(states, probe->network, probe->listen);
    struct backend *backend = backend_find(balancer, probe->key);
    if (backend == NULL || backend->serial != probe->serial) {
        return;
    }
    const enum backend_state before = backend->state;
    backend_end_probe(balancer, backend, probe->answered, probe->begun_ms, time_mono_ms());
    if (backend->state == before) {
        return;
    }
    log_info("network.backend", "network=%s listen=%s backend=\"%s\" status=%s", probe->network, probe->listen,
             probe->key, backend_status(backend));
    if (!probe->answered) {
        conntrack_routes_add(lost, balancer, backend);
    }
}

static void record_results(struct backend_states *states, struct probes *probes, struct conntrack_routes *lost)
{
    size_t kept = 0;
    for (size_t i = 0; i < probes->count; i++) {
        if (probes->items[i].ended) {
            record_result(states, &probes->items[i], lost);
            free_probe(&probes->items[i]);
        } else {
            probes->items[kept++] = probes->items[i];
        }
    }
    probes->count = kept;
}

/* Takes `saved`. Without the file, a restarted daemon only uses a backend that is down until another one answers. */
static void save_states(const char *path, json_t *saved)
{
    struct error err = ERROR_INIT;
    char *text = json_object_size(saved) > 0 ? json_dumps(saved, JSON_COMPACT) : NULL;
    if (text == NULL) {
        (void)unlink(path);
    } else if (file_write_atomic(path, text, strlen(text), 0600, &err) != STATUS_OK) {
        log_warn("network.backend", "error=\"%s\"", err.text);
    }
    free(text);
    json_decref(saved);
}

static void *run_probes(void *ud)
{
    struct networks *all = ud;
    struct backend_prober *prober = all->backends;
    struct probes *probes = xcalloc(1, sizeof *probes);
    pthread_setname_np(pthread_self(), "backends");
    for (bool stopping = false; !stopping;) {
        struct conntrack_routes lost = {0};
        pthread_mutex_lock(&all->lock);
        record_results(&prober->states, probes, &lost);
        backends__apply(all, ERROR_IGNORED); /* The repair reports a failure, and repeats it. */
        json_t *saved = prober->unsaved ? backend_states_save(&prober->states) : NULL;
        prober->unsaved = false;
        stopping = prober->stopping;
        const int64_t due_ms = stopping ? 0 : begin_due_probes(all, probes);
        pthread_mutex_unlock(&all->lock);
        conntrack_forget(&lost, true);
        free(lost.items);
        if (saved != NULL) {
            save_states(prober->path, saved);
        }
        usleep(ROUND_GAP_MS * 1000);
        await_results(prober->wake_fd, probes, due_ms);
    }
    for (size_t i = 0; i < probes->count; i++) {
        free_probe(&probes->items[i]);
    }
    free(probes);
    return NULL;
}

void backends__wake(const struct networks *all)
{
    if (all->backends->started) {
        (void)eventfd_write(all->backends->wake_fd, 1); /* It fails only if many wake-ups are pending. */
    }
}

int backends__start(struct networks *all, struct error *err)
{
    struct backend_prober *prober = all->backends;
    if (prober->started || prober->states.balancers == NULL) {
        return STATUS_OK;
    }
    prober->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (prober->wake_fd < 0) {
        return error_errno(err, errno, "Failed to start the probes of load balancers");
    }
    const int failure = pthread_create(&prober->thread, NULL, run_probes, all);
    if (failure != 0) {
        close(prober->wake_fd);
        return error_errno(err, failure, "Failed to start the probes of load balancers");
    }
    prober->started = true;
    return STATUS_OK;
}

/* Adds the UDP backends of `state` that `next` lacks to `out`. Either may be NULL. */
static void find_removed(const struct balancer_state *state, const Covey__V1__NetworkLoadBalancer *next,
                         struct conntrack_routes *out)
{
    if (state == NULL) {
        return;
    }
    struct arena arena;
    arena_init(&arena);
    const struct balancer_endpoints endpoints =
        next != NULL ? balancer_list_endpoints(next, false, &arena) : (struct balancer_endpoints){0};
    json_t *kept = json_object();
    for (size_t i = 0; i < endpoints.count; i++) {
        json_object_set_new(kept, endpoints.items[i].key, json_true());
    }
    for (const struct backend *backend = state->backends; backend != NULL; backend = backend->hh.next) {
        if (backend->udp && json_object_get(kept, backend->key) == NULL) {
            conntrack_routes_add(out, state, backend);
        }
    }
    json_decref(kept);
    arena_clear(&arena);
}

/* `removed` may be NULL. */
static void update_states(const struct networks *all, json_t *changed, struct conntrack_routes *removed)
{
    struct backend_states *states = &all->backends->states;
    const char *network = NULL;
    json_t *addresses = NULL;
    json_object_foreach(changed, network, addresses)
    {
        for (void *at = json_object_iter(addresses); at != NULL; at = json_object_iter_next(addresses, at)) {
            const char *listen = json_object_iter_key(at);
            const Covey__V1__NetworkLoadBalancer *next = rule_store_balancer(all->rules, network, listen);
            if (removed != NULL) {
                find_removed(backend_states_find(states, network, listen), next, removed);
            }
            backend_states_update(states, network, listen, next, time_mono_ms());
        }
    }
}

int backends__follow_rules(struct networks *all, json_t *changed, struct conntrack_routes *removed, struct error *err)
{
    const bool had_balancers = all->backends->states.balancers != NULL;
    update_states(all, changed, removed);
    all->backends->unsaved = all->backends->unsaved || (had_balancers && all->backends->states.balancers == NULL);
    backends__wake(all);
    return backends__start(all, err);
}

void backends__open(struct networks *all, const char *directory)
{
    struct backend_prober *prober = all->backends = xcalloc(1, sizeof *prober);
    struct buf text = {0};
    prober->path = xasprintf("%s/offline-backends.json", directory); /* too long for the name of a network */
    json_t *stored = rule_store_list_balancers(all->rules);
    update_states(all, stored, NULL);
    json_decref(stored);
    if (file_read(prober->path, FILE_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0) {
        json_t *saved = json_loadb(text.data, text.len, 0, NULL);
        backend_states_restore(&prober->states, saved, time_mono_ms());
        json_decref(saved);
    }
    buf_free(&text);
}

void backends__close(struct networks *all)
{
    struct backend_prober *prober = all->backends;
    pthread_mutex_lock(&all->lock);
    prober->stopping = true;
    backends__wake(all);
    pthread_mutex_unlock(&all->lock);
    if (prober->started) {
        pthread_join(prober->thread, NULL);
        close(prober->wake_fd);
    }
    backend_states_clear(&prober->states);
    free(prober->path);
    free(prober);
    all->backends = NULL;
}
