/* Network listeners and the split between REST and gRPC on one port; see listener.h. One thread with one epoll set.
 *
 * A new connection is peeked at (MSG_PEEK, SO_RCVLOWAT so that a level-triggered wait does not spin) until its ClientHello is whole; then it is either passed
 * to the gateway or given to the gRPC server. */
#include "listener.h"

#include "bind_address.h"
#include "client_hello.h"
#include "gateway_socket.h"
#include "proxy_header.h"
#include "proto/rpc/proxied.h"
#include "server/core/base/keys.h"
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
#include <utlist.h>

enum {
    EVENTS = 64,
    BIND_TRIES = 10, /* over one second (spec/cluster.md 1.5) */
    PASS_AGAIN_MS = 20,   /* while connections wait for a gateway */
    PROXIES_BYTES = 4096, /* of core.https_trusted_proxy */
    ACCEPT_PAUSE_MS = 50, /* without free descriptors: the connection still waits, so do not spin on it */
};

enum kind { LISTEN, HELLO, GATEWAY_LISTEN, WAKE };

struct watched {
    enum kind kind;
    int fd;
};

struct listening {
    struct watched watched; /* first */
    char address[300];
    struct listening *next; /* retired ones */
};

struct hello {
    struct watched watched; /* first */
    int64_t deadline_ms;
    bool proxied; /* by a proxy that may say who is behind it, and has not yet */
    bool metrics; /* it came by core.metrics_address: never gRPC */
    bool waits; /* its first bytes are there, the gateway is not: it is starting again */
    char peer[PROXY_PEER_BYTES];
    char socket_peer[PROXY_PEER_BYTES]; /* `peer` before a proxy has replaced it */
    struct hello *prev, *next;
};

static struct {
    struct rpc_server *grpc;  /* takes the connections that speak it */
    pthread_mutex_t changing; /* one listener_set at a time; taken before lock */
    pthread_mutex_t lock;     /* listening, retired, core, cluster; the thread has it while it handles events, so it is never held over a bind */
    pthread_t thread;
    bool started, stop, exhausted; /* exhausted: nothing could be accepted; the thread's */
    int epoll;
    struct watched wake, gateway_listen;
    struct listening *listening[2], *metrics; /* metrics: of core.metrics_address, NULL = none */
    struct listening *retired; /* closed, but perhaps in the events that the thread just got: it frees them */
    char core[300], cluster[300];
    struct hello *hellos;
    unsigned hello_count, waiting; /* waiting: those of them that only lack a gateway */
} listener = {.changing = PTHREAD_MUTEX_INITIALIZER, .lock = PTHREAD_MUTEX_INITIALIZER, .epoll = -1};

/* ---- epoll helpers ---- */

static bool watch(struct watched *w, uint32_t events)
{
    struct epoll_event event = {.events = events, .data.ptr = w};
    return epoll_ctl(listener.epoll, EPOLL_CTL_ADD, w->fd, &event) == 0;
}

/* ---- REST: passing sockets ---- */

/* False: no gateway is there, or it is too busy at the moment. */
static bool pass_to_gateway(const struct hello *hello)
{
    char text[128];
    snprintf(text, sizeof text, "%s %s", hello->metrics ? "metrics" : "tcp", hello->peer);
    return gateway_socket_pass(text, hello->watched.fd);
}

static void gateway_accept(void)
{
    int fd = accept4(listener.gateway_listen.fd, NULL, NULL, SOCK_CLOEXEC);
    if (fd >= 0) {
        gateway_socket_attach(fd);
    }
}

/* ---- new connections ---- */

static void peer_text(const struct sockaddr_storage *peer, char *out, size_t size)
{
    char host[INET6_ADDRSTRLEN] = "";
    if (peer->ss_family == AF_INET6) {
        const struct sockaddr_in6 *in6 = (const struct sockaddr_in6 *)peer;
        const bool v4 = IN6_IS_ADDR_V4MAPPED(&in6->sin6_addr); /* a client of a wildcard */
        inet_ntop(v4 ? AF_INET : AF_INET6, v4 ? (const void *)&in6->sin6_addr.s6_addr32[3] : (const void *)&in6->sin6_addr, host, sizeof host);
        snprintf(out, size, v4 ? "%s:%u" : "[%s]:%u", host, ntohs(in6->sin6_port));
    } else {
        const struct sockaddr_in *in4 = (const struct sockaddr_in *)peer;
        inet_ntop(AF_INET, &in4->sin_addr, host, sizeof host);
        snprintf(out, size, "%s:%u", host, ntohs(in4->sin_port));
    }
}

static void hello_end(struct hello *hello)
{
    if (hello->waits) {
        listener.waiting--;
    } else {
        epoll_ctl(listener.epoll, EPOLL_CTL_DEL, hello->watched.fd, NULL);
    }
    DL_DELETE(listener.hellos, hello);
    listener.hello_count--;
    free(hello);
}

/* Waits until there is more than was looked at. */
static void wait_for(int fd, int bytes)
{
    setsockopt(fd, SOL_SOCKET, SO_RCVLOWAT, &bytes, sizeof bytes);
}

/* Takes in what the proxy says of its client. False: it is not whole yet, or the connection was closed. */
static bool hear_proxy(struct hello *hello, uint8_t *data, size_t len)
{
    size_t header = 0;
    int fd = hello->watched.fd;
    switch (proxy_header_read(data, len, &header, hello->peer)) {
    case PROXY_SHORT: wait_for(fd, (int)len + 1); return false;
    case PROXY_WHOLE:
        hello->proxied = false;
        if (recv(fd, data, header, MSG_DONTWAIT) == (ssize_t)header) {
            wait_for(fd, 1);
            return false; /* the epoll set tells of the rest */
        }
        break;
    case PROXY_ABSENT: hello->proxied = false; return true;
    case PROXY_MALFORMED: break;
    }
    hello_end(hello);
    close(fd);
    return false;
}

static void hello_run(struct hello *hello)
{
    static uint8_t data[CLIENT_HELLO_BYTES_MAX]; /* this thread only */
    int fd = hello->watched.fd;
    ssize_t n = recv(fd, data, sizeof data, MSG_PEEK | MSG_DONTWAIT);
    if (n <= 0) {
        if (n == 0 || (errno != EAGAIN && errno != EINTR)) {
            hello_end(hello);
            close(fd);
        }
        return;
    }
    if (hello->proxied && !hear_proxy(hello, data, (size_t)n)) {
        return;
    }
    size_t wanted = client_hello_wanted(data, (size_t)n);
    if (wanted > (size_t)n) {
        wait_for(fd, (int)wanted);
        return;
    }
    wait_for(fd, 1);
    if (!hello->metrics && client_hello_is_grpc(data, (size_t)n)) {
        proxied_note(hello->socket_peer, hello->peer);
        hello_end(hello);
        rpc_server_take(listener.grpc, fd);
    } else if (pass_to_gateway(hello)) {
        hello_end(hello);
        close(fd);
    } else { /* until its deadline; not watched, since its bytes are there */
        epoll_ctl(listener.epoll, EPOLL_CTL_DEL, fd, NULL);
        hello->waits = true;
        listener.waiting++;
    }
}

static void pass_waiting(void)
{
    struct hello *hello, *next;
    DL_FOREACH_SAFE(listener.hellos, hello, next) {
        if (!hello->waits) {
            continue;
        }
        int fd = hello->watched.fd;
        if (!pass_to_gateway(hello)) {
            return;
        }
        hello_end(hello);
        close(fd);
    }
}

static void accept_one(struct listening *listening)
{
    struct sockaddr_storage peer;
    socklen_t size = sizeof peer;
    int fd = accept4(listening->watched.fd, (struct sockaddr *)&peer, &size, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0) {
        listener.exhausted = errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM;
        return;
    }
    struct hello *hello = xcalloc(1, sizeof *hello);
    hello->watched = (struct watched){HELLO, fd};
    hello->deadline_ms = time_mono_ms() + LISTENER_HELLO_TIMEOUT_MS;
    hello->metrics = listening == listener.metrics;
    peer_text(&peer, hello->peer, sizeof hello->peer);
    memcpy(hello->socket_peer, hello->peer, sizeof hello->peer);
    char proxies[PROXIES_BYTES];
    config_text("core.https_trusted_proxy", proxies, sizeof proxies);
    hello->proxied = proxies[0] != '\0' && proxy_is_listed(proxies, &peer);
    if (!watch(&hello->watched, EPOLLIN)) {
        close(fd);
        free(hello);
        return;
    }
    if (listener.hello_count >= LISTENER_PENDING_MAX) { /* who has said nothing for longest makes room, after this batch of events */
        struct hello *oldest = listener.hellos;
        while (oldest != NULL && oldest->deadline_ms == 0) {
            oldest = oldest->next;
        }
        if (oldest != NULL) {
            oldest->deadline_ms = 0;
        }
    }
    DL_APPEND(listener.hellos, hello);
    listener.hello_count++;
}

static void expire_hellos(void)
{
    struct hello *hello, *next;
    int64_t now = time_mono_ms();
    DL_FOREACH_SAFE(listener.hellos, hello, next) {
        if (hello->deadline_ms > now) {
            break; /* in order of arrival */
        }
        int fd = hello->watched.fd;
        hello_end(hello);
        close(fd);
    }
}

/* After a batch of events: no later one can name them. */
static void retired_free(void)
{
    while (listener.retired != NULL) {
        struct listening *next = listener.retired->next;
        free(listener.retired);
        listener.retired = next;
    }
}

static void *listener_main(void *ud)
{
    struct epoll_event events[EVENTS];
    bool strangers = false; /* gRPC connections that must be looked at */
    while (!__atomic_load_n(&listener.stop, __ATOMIC_ACQUIRE)) {
        int timeout_ms = listener.waiting > 0 ? PASS_AGAIN_MS : strangers ? RPC_LOOK_MS : listener.hellos != NULL ? 1000 : -1;
        int n = epoll_wait(listener.epoll, events, EVENTS, timeout_ms);
        pthread_mutex_lock(&listener.lock); /* listening sockets may be exchanged meanwhile */
        for (int i = 0; i < n; i++) {
            struct watched *w = events[i].data.ptr;
            uint64_t drop;
            switch (w->kind) {
            case LISTEN:
                if ((struct listening *)w == listener.listening[0] || (struct listening *)w == listener.listening[1] ||
                    (struct listening *)w == listener.metrics) {
                    accept_one((struct listening *)w);
                }
                break;
            case HELLO: hello_run((struct hello *)w); break;
            case GATEWAY_LISTEN: gateway_accept(); break;
            case WAKE:
                if (read(w->fd, &drop, sizeof drop) < 0) {
                    continue;
                }
                break;
            }
        }
        retired_free();
        if (listener.waiting > 0) {
            pass_waiting();
        }
        expire_hellos();
        pthread_mutex_unlock(&listener.lock);
        strangers = rpc_server_look(listener.grpc);
        if (listener.exhausted) {
            listener.exhausted = false;
            log_warn("listener.accept", "text=\"no free descriptors\"");
            usleep(ACCEPT_PAUSE_MS * 1000);
        }
    }
    return NULL;
}

/* ---- configuration ---- */

/* Tries as often while somebody else has the address. */
static struct listening *listening_open(const char *address, const char *covering, int tries, struct bind_failure *why)
{
    int fd = bind_address(address, covering, why);
    for (int i = 1; fd < 0 && why->in_use && i < tries; i++) {
        usleep(100000);
        fd = bind_address(address, covering, why);
    }
    if (fd < 0) {
        return NULL;
    }
    struct listening *listening = xcalloc(1, sizeof *listening);
    listening->watched = (struct watched){LISTEN, fd};
    snprintf(listening->address, sizeof listening->address, "%s", address);
    return listening;
}

/* With the lock. */
static void listening_close(struct listening *listening)
{
    if (listening != NULL) {
        epoll_ctl(listener.epoll, EPOLL_CTL_DEL, listening->watched.fd, NULL);
        close(listening->watched.fd);
        listening->next = listener.retired;
        listener.retired = listening;
    }
}

/* Puts bound sockets in the places of the present ones and into the epoll set. A present socket that is in `made` too, in whatever place, goes on. */
static int listening_install(struct listening *const made[2], struct error *err)
{
    bool ok = true;
    pthread_mutex_lock(&listener.lock);
    for (int i = 0; i < 2; i++) {
        struct listening *now = listener.listening[i];
        if (now != NULL && now != made[0] && now != made[1]) {
            listening_close(now);
        }
    }
    for (int i = 0; i < 2; i++) {
        bool fresh = made[i] != NULL && made[i] != listener.listening[0] && made[i] != listener.listening[1];
        ok = ok && (!fresh || watch(&made[i]->watched, EPOLLIN));
    }
    memcpy(listener.listening, made, sizeof listener.listening);
    pthread_mutex_unlock(&listener.lock);
    return ok ? STATUS_OK : error_set(err, STATUS_INTERNAL, "cannot watch a listening socket: %s", strerrordesc_np(errno));
}

/* The port is the text after the last colon. */
static bool same_port(const char *a, const char *b)
{
    return strcmp(strrchr(a, ':'), strrchr(b, ':')) == 0;
}

/* Closes present sockets that are not wanted and stand in the way of `address`. Returns whether there were any. */
static bool make_way(const char *const wanted[2], const char *address)
{
    struct listening *kept[2] = {listener.listening[0], listener.listening[1]};
    bool any = false;
    for (int i = 0; i < 2; i++) {
        if (kept[i] != NULL && strcmp(kept[i]->address, wanted[0]) != 0 && strcmp(kept[i]->address, wanted[1]) != 0 && same_port(kept[i]->address, address)) {
            kept[i] = NULL;
            any = true;
        }
    }
    if (any) {
        struct error err = ERROR_INIT;
        covey_assert(listening_install(kept, &err) == STATUS_OK); /* nothing new is watched */
    }
    return any;
}

/* What is to be listened on. */
struct wanted {
    const char *address[2]; /* core, and cluster unless core should cover it; "" = none */
    bool optional[2];       /* may be missing for now */
    const char *cluster;    /* the cluster's address, also when core covers it */
    bool retries;           /* core is tried again and again, so the cluster's own socket must not stay closed for it */
};

static struct wanted wanted_of(const char *core, const char *cluster)
{
    bool covered = cluster[0] != '\0' && core[0] != '\0' && address_covered(cluster, core);
    return (struct wanted){.address = {core, covered ? "" : cluster}, .cluster = cluster};
}

static struct listening *listening_at(const char *address)
{
    for (int i = 0; i < 2; i++) {
        if (listener.listening[i] != NULL && strcmp(listener.listening[i]->address, address) == 0) {
            return listener.listening[i];
        }
    }
    return NULL;
}

static bool listening_covers(const struct listening *listening, const char *address)
{
    return listening != NULL && (strcmp(listening->address, address) == 0 || bind_covers(listening->watched.fd, address));
}

/* Binds what is wanted and not there yet, then closes the rest. Present sockets stay until the new ones are bound, but one in whose place a new one comes
 * (a wildcard on its port). `err` tells of an optional address that is missing, too. With `changing`. */
static int listening_exchange(const struct wanted *wanted, struct error *err)
{
    static const char *const what[2] = {"network", "cluster"};
    struct listening *made[2] = {NULL, NULL};
    int status = STATUS_OK;
    for (int i = 0; i < 2; i++) {
        struct listening *now = wanted->address[i][0] != '\0' ? listening_at(wanted->address[i]) : NULL;
        made[i] = i == 0 || now != made[0] ? now : NULL;
    }
    for (int i = 0; i < 2 && status == STATUS_OK; i++) {
        const char *address = wanted->address[i];
        if (i == 1 && address[0] == '\0' && strcmp(wanted->cluster, wanted->address[0]) != 0 && !listening_covers(made[0], wanted->cluster)) {
            address = wanted->cluster; /* core is missing, or is bound to another address of its name */
            made[1] = listening_at(address);
        }
        if (address[0] == '\0' || made[i] != NULL) {
            continue;
        }
        struct bind_failure why;
        made[i] = listening_open(address, wanted->cluster, 1, &why);
        if (made[i] == NULL && why.in_use) {
            const bool once = make_way(wanted->address, address) && wanted->retries;
            made[i] = listening_open(address, wanted->cluster, once ? 1 : BIND_TRIES, &why);
        }
        if (made[i] == NULL) {
            error_set(err, STATUS_INTERNAL, "Cannot listen on %s HTTPS socket \"%s\": %s", strcmp(address, wanted->cluster) == 0 ? what[1] : what[i], address, why.reason);
            status = wanted->optional[i] ? STATUS_OK : (int)err->code;
        }
    }
    if (status == STATUS_OK) {
        return listening_install(made, err);
    }
    for (int i = 0; i < 2; i++) {
        if (made[i] != NULL && made[i] != listener.listening[0] && made[i] != listener.listening[1]) {
            close(made[i]->watched.fd);
            free(made[i]);
        }
    }
    return status;
}

static void remember(const char *core, const char *cluster)
{
    pthread_mutex_lock(&listener.lock);
    snprintf(listener.core, sizeof listener.core, "%s", core);
    snprintf(listener.cluster, sizeof listener.cluster, "%s", cluster);
    pthread_mutex_unlock(&listener.lock);
    daemon_changed();
}

int listener_set(const char *core, const char *cluster, struct error *err)
{
    struct wanted wanted = wanted_of(core, cluster);
    char before[2][300] = {"", ""}, before_cluster[300];
    struct error missing = ERROR_INIT;
    pthread_mutex_lock(&listener.changing);
    for (int i = 0; i < 2; i++) { /* written with `changing` only */
        if (listener.listening[i] != NULL) {
            snprintf(before[i], sizeof before[i], "%s", listener.listening[i]->address);
        }
    }
    /* Only an address that is missing already may stay so. */
    const bool serves_cluster = listening_covers(listener.listening[0], cluster) || listening_covers(listener.listening[1], cluster);
    wanted.optional[0] = strcmp(core, listener.core) == 0 && listening_at(core) == NULL;
    wanted.optional[1] = strcmp(cluster, listener.cluster) == 0 && !serves_cluster;
    snprintf(before_cluster, sizeof before_cluster, "%s", listener.cluster);
    int status = listening_exchange(&wanted, &missing);
    if (status == STATUS_OK) {
        remember(core, cluster);
    } else { /* put the former ones back */
        *err = missing;
        struct wanted former = {.address = {before[0], before[1]}, .optional = {true, true}, .cluster = before_cluster};
        struct error again = ERROR_INIT;
        if (listening_exchange(&former, &again) != STATUS_OK || again.code != STATUS_OK) {
            log_error("listener.restore", "error=\"%s\"", again.text);
        }
    }
    pthread_mutex_unlock(&listener.changing);
    return status;
}

/* With `changing`. */
static int metrics_install(struct listening *made, struct error *err)
{
    pthread_mutex_lock(&listener.lock);
    bool ok = made == NULL || watch(&made->watched, EPOLLIN);
    listening_close(listener.metrics);
    listener.metrics = made;
    pthread_mutex_unlock(&listener.lock);
    return ok ? STATUS_OK : error_set(err, STATUS_INTERNAL, "cannot watch a listening socket: %s", strerrordesc_np(errno));
}

int listener_set_metrics(const char *address, struct error *err)
{
    struct bind_failure why;
    char former[300] = "";
    pthread_mutex_lock(&listener.changing);
    if (listener.metrics != NULL) {
        snprintf(former, sizeof former, "%s", listener.metrics->address);
    }
    if (strcmp(former, address) == 0) {
        pthread_mutex_unlock(&listener.changing);
        return STATUS_OK;
    }
    struct listening *made = address[0] != '\0' ? listening_open(address, "", 1, &why) : NULL;
    bool failed = made == NULL && address[0] != '\0', in_the_way = failed && why.in_use && former[0] != '\0' && same_port(former, address);
    if (in_the_way && metrics_install(NULL, err) == STATUS_OK) { /* a wildcard on the port of the former one */
        made = listening_open(address, "", BIND_TRIES, &why);
        failed = made == NULL;
        made = failed ? listening_open(former, "", BIND_TRIES, &(struct bind_failure){0}) : made;
    }
    int status = !failed || in_the_way ? metrics_install(made, err) : STATUS_OK;
    pthread_mutex_unlock(&listener.changing);
    return failed ? error_set(err, STATUS_INTERNAL, "Cannot listen on metrics HTTPS socket \"%s\": %s", address, why.reason) : status;
}

void listener_want(const char *core, const char *cluster) { remember(core, cluster); }

int listener_try(struct error *err)
{
    char core[300], cluster[300];
    *err = (struct error)ERROR_INIT;
    pthread_mutex_lock(&listener.changing);
    listener_get(core, sizeof core, cluster, sizeof cluster);
    struct wanted wanted = wanted_of(core, cluster);
    wanted.optional[0] = wanted.optional[1] = wanted.retries = true;
    listening_exchange(&wanted, err);
    pthread_mutex_unlock(&listener.changing);
    return err->code;
}

void listener_get(char *core, size_t core_size, char *cluster, size_t cluster_size)
{
    pthread_mutex_lock(&listener.lock);
    snprintf(core, core_size, "%s", listener.core);
    snprintf(cluster, cluster_size, "%s", listener.cluster);
    pthread_mutex_unlock(&listener.lock);
}

int listener_start(struct daemon *daemon, struct rpc_server *grpc, struct error *err)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    listener.grpc = grpc;
    snprintf(address.sun_path, sizeof address.sun_path, "%s/gateway.socket", daemon->dir);
    unlink(address.sun_path);
    listener.epoll = epoll_create1(EPOLL_CLOEXEC);
    listener.wake = (struct watched){WAKE, eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)};
    listener.gateway_listen = (struct watched){GATEWAY_LISTEN, socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0)};
    mode_t mask = umask(0177);
    int rc = bind(listener.gateway_listen.fd, (struct sockaddr *)&address, sizeof address);
    umask(mask);
    if (rc != 0 || listen(listener.gateway_listen.fd, 4) != 0 || !watch(&listener.wake, EPOLLIN) || !watch(&listener.gateway_listen, EPOLLIN)) {
        return error_set(err, STATUS_INTERNAL, "cannot listen on %s: %s", address.sun_path, strerrordesc_np(errno));
    }
    if (pthread_create(&listener.thread, NULL, listener_main, NULL) != 0) {
        return error_set(err, STATUS_INTERNAL, "cannot start a thread");
    }
    listener.started = true;
    return STATUS_OK;
}

void listener_keep(int fds[2])
{
    pthread_mutex_lock(&listener.lock);
    for (int i = 0; i < 2; i++) {
        fds[i] = listener.listening[i] != NULL ? fcntl(listener.listening[i]->watched.fd, F_DUPFD_CLOEXEC, 0) : -1;
    }
    pthread_mutex_unlock(&listener.lock);
}

int listener_gateway_pid(void) { return gateway_socket_pid(); }

void listener_stop(void)
{
    if (!listener.started) {
        return;
    }
    uint64_t one = 1;
    __atomic_store_n(&listener.stop, true, __ATOMIC_RELEASE);
    if (write(listener.wake.fd, &one, sizeof one) == sizeof one) {
        pthread_join(listener.thread, NULL);
    }
    listening_close(listener.listening[0]);
    listening_close(listener.listening[1]);
    listening_close(listener.metrics);
    listener.metrics = NULL;
    retired_free();
    while (listener.hellos != NULL) {
        int fd = listener.hellos->watched.fd;
        hello_end(listener.hellos);
        close(fd);
    }
    gateway_socket_close();
    close(listener.gateway_listen.fd);
    close(listener.wake.fd);
    close(listener.epoll);
    listener.started = false;
}
