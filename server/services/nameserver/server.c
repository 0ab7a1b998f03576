/* See server.h. */
#include "server.h"

#include "server/core/listener/bind_address.h"
#include "sync.h"
#include "tcp.h"
#include "udp.h"

#include "proto/core/time_units.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum {
    CONNECTIONS_MAX = 256, /* beyond it, the oldest connection that serves no peer is closed */
    ACCEPTS_MAX = 16,      /* in one pass, so that a new connection is read before others can displace it */
    ACCEPT_PAUSE_MS = 100, /* after the process has run out of descriptors */
};

enum { POLL_WAKE, POLL_LISTENER, POLL_UDP, POLL_CONNECTIONS };

struct dns_server {
    pthread_t thread;
    atomic_bool stopping;
    int wake, listener;
    /* The rest belongs to the thread. */
    struct udp_endpoint udp;
    struct dns_connection *connections[CONNECTIONS_MAX]; /* the oldest is first */
    size_t count;
    int64_t accept_after_ms;
};

static bool make_room(struct dns_server *server)
{
    for (size_t i = 0; server->count == CONNECTIONS_MAX && i < CONNECTIONS_MAX; i++) {
        if (!connection_serves_peer(server->connections[i])) {
            connection_destroy(server->connections[i]);
            server->count--;
            memmove((void *)&server->connections[i], (void *)&server->connections[i + 1],
                    (server->count - i) * sizeof(void *));
        }
    }
    return server->count < CONNECTIONS_MAX;
}

static void accept_connections(struct dns_server *server, struct server_pass *pass)
{
    for (int i = 0; i < ACCEPTS_MAX; i++) {
        struct sockaddr_storage from = {0};
        socklen_t size = sizeof from;
        const int fd = accept4(server->listener, (struct sockaddr *)&from, &size, SOCK_CLOEXEC | SOCK_NONBLOCK);
        if (fd < 0) {
            server->accept_after_ms = errno == EAGAIN || errno == ECONNABORTED ? 0 : pass->now_ms + ACCEPT_PAUSE_MS;
            return;
        }
        if (!make_room(server)) {
            close(fd);
            continue;
        }
        server->connections[server->count++] = connection_create(fd, &from, pass);
        pass_due_at(pass, pass->now_ms); /* The next pass notes its deadline. */
    }
}

/* Returns when the next pass is due. */
static int64_t run_pass(struct dns_server *server, const struct pollfd *polled)
{
    eventfd_t ignored = 0;
    eventfd_read(server->wake, &ignored);
    struct server_pass pass = {.now_ms = time_mono_ms(), .now_s = time_unix_ns() / NS_PER_S, .next_ms = INT64_MAX};
    pass.set = sync_current(&pass.finished_round);
    pass_due_at(&pass, sync_refresh(pass.now_ms));
    udp_run(&server->udp, polled[POLL_UDP].revents != 0, &pass);
    size_t kept = 0;
    for (size_t i = 0; i < server->count; i++) {
        if (connection_run(server->connections[i], polled[POLL_CONNECTIONS + i].revents, &pass)) {
            server->connections[kept++] = server->connections[i];
        } else {
            connection_destroy(server->connections[i]);
        }
    }
    server->count = kept;
    if (polled[POLL_LISTENER].revents != 0) {
        accept_connections(server, &pass);
    }
    if (server->accept_after_ms > pass.now_ms) {
        pass_due_at(&pass, server->accept_after_ms);
    } else {
        server->accept_after_ms = 0;
    }
    zone_set_unref(pass.set);
    return pass.next_ms;
}

static int poll_timeout(int64_t due_ms)
{
    const int64_t left_ms = due_ms - time_mono_ms();
    return left_ms > 0 ? (int)left_ms : 0;
}

static void *server_main(void *ud)
{
    struct dns_server *server = ud;
    struct pollfd polled[POLL_CONNECTIONS + CONNECTIONS_MAX];
    pthread_setname_np(pthread_self(), "dns server");
    for (int64_t due_ms = 0; !atomic_load(&server->stopping); due_ms = run_pass(server, polled)) {
        polled[POLL_WAKE] = (struct pollfd){.fd = server->wake, .events = POLLIN};
        polled[POLL_LISTENER] =
            (struct pollfd){.fd = server->accept_after_ms == 0 ? server->listener : -1, .events = POLLIN};
        polled[POLL_UDP] = (struct pollfd){.fd = server->udp.fd, .events = POLLIN};
        for (size_t i = 0; i < server->count; i++) {
            polled[POLL_CONNECTIONS + i] = connection_poll(server->connections[i]);
        }
        poll(polled, POLL_CONNECTIONS + server->count, poll_timeout(due_ms)); /* A failure reports no events. */
    }
    return NULL;
}

static void destroy(struct dns_server *server)
{
    for (size_t i = 0; i < server->count; i++) {
        connection_destroy(server->connections[i]);
    }
    udp_close(&server->udp);
    close(server->listener);
    if (server->wake >= 0) {
        close(server->wake);
    }
    free(server);
}

struct dns_server *dns_server_start(const char *address, bool *in_use, struct error *err)
{
    struct bind_failure why;
    const int listener = bind_address(address, "", &why);
    *in_use = why.in_use;
    if (listener < 0) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Cannot listen on core.dns_address \"%s\": %s", address, why.reason);
        return NULL;
    }
    struct dns_server *server = xcalloc(1, sizeof *server);
    server->listener = listener;
    server->wake = -1;
    int failure = udp_open(&server->udp, listener);
    if (failure == 0) {
        server->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
        failure = server->wake < 0 ? errno : pthread_create(&server->thread, NULL, server_main, server);
    }
    if (failure != 0) {
        *in_use = failure == EADDRINUSE;
        error_set(err, STATUS_FAILED_PRECONDITION, "Cannot listen on core.dns_address \"%s\": listen udp: %s", address,
                  strerrordesc_np(failure));
        destroy(server);
        return NULL;
    }
    return server;
}

int dns_server_wake_fd(const struct dns_server *server)
{
    return server->wake;
}

void dns_server_stop(struct dns_server *server)
{
    if (server != NULL) {
        atomic_store(&server->stopping, true);
        eventfd_write(server->wake, 1);
        pthread_join(server->thread, NULL);
        destroy(server);
    }
}
