/* See relay.h. Events are edge-triggered. A direction reads only while it has nothing left to write, so each side's
 * flow control reaches the other, and an idle connection has no buffer. */
#include "relay.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define NAME_PREFIX "covey-relay-"

enum {
    CHUNK_BYTES = 256 << 10,
    CHUNKS_PER_TURN = 4, /* then the other connections come first */
    EVENTS_MAX = 64,
    UNREAD_MS_MAX = 20 * 1000, /* a client that takes no data for this long is disconnected */
    NAME_RANDOM_BYTES = 8,
};
static constexpr uint32_t EVENTS = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET;

struct direction {
    int from, to;
    char *unsent; /* the rest of a chunk that `to` did not take, or NULL */
    size_t unsent_at, unsent_end;
};

struct connection {
    struct direction inward, outward;
    bool closed;
    struct connection *previous, *next;
};

struct relay {
    int directory, epoll, stop;
    char path[64];
    pthread_t thread;
    pthread_mutex_t lock; /* protects the list, and keeps the thread from a connection that is being added */
    struct connection *connections;
    char chunk[CHUNK_BYTES]; /* only the thread uses it */
};

/* ---- moving data ---- */

enum outcome { WAITS, HAS_MORE, ENDED };

/* Returns the number of bytes that were taken, or -1 if the connection is broken. */
static ssize_t send_some(int fd, const char *data, size_t size)
{
    const ssize_t sent = TEMP_FAILURE_RETRY(send(fd, data, size, MSG_NOSIGNAL | MSG_DONTWAIT));
    return sent < 0 && errno == EAGAIN ? 0 : sent;
}

/* Returns false if the connection is broken. */
static bool send_unsent(struct direction *way)
{
    while (way->unsent != NULL) {
        const ssize_t sent = send_some(way->to, way->unsent + way->unsent_at, way->unsent_end - way->unsent_at);
        if (sent <= 0) {
            return sent == 0;
        }
        way->unsent_at += (size_t)sent;
        if (way->unsent_at == way->unsent_end) {
            free(way->unsent);
            way->unsent = NULL;
        }
    }
    return true;
}

static enum outcome move_data(struct direction *way, char *chunk)
{
    for (int turn = 0; turn < CHUNKS_PER_TURN; turn++) {
        if (!send_unsent(way)) {
            return ENDED;
        }
        if (way->unsent != NULL) {
            return WAITS;
        }
        const ssize_t size = TEMP_FAILURE_RETRY(recv(way->from, chunk, CHUNK_BYTES, MSG_DONTWAIT));
        if (size <= 0) {
            return size < 0 && errno == EAGAIN ? WAITS : ENDED;
        }
        const ssize_t sent = send_some(way->to, chunk, (size_t)size);
        if (sent < 0) {
            return ENDED;
        }
        if (sent < size) {
            way->unsent_at = 0;
            way->unsent_end = (size_t)(size - sent);
            way->unsent = memcpy(xmalloc(way->unsent_end), chunk + sent, way->unsent_end);
        }
    }
    return HAS_MORE;
}

/* The caller holds the lock. The descriptors are removed from the set first, because a child process that has not
 * executed its program yet keeps them open. */
static void connection_close(struct relay *relay, struct connection *connection)
{
    const int fds[] = {connection->inward.from, connection->outward.from};
    for (size_t i = 0; i < 2; i++) {
        epoll_ctl(relay->epoll, EPOLL_CTL_DEL, fds[i], NULL); /* fails if it was never added */
        close(fds[i]);
    }
    free(connection->inward.unsent);
    free(connection->outward.unsent);
    *(connection->previous != NULL ? &connection->previous->next : &relay->connections) = connection->next;
    if (connection->next != NULL) {
        connection->next->previous = connection->previous;
    }
    connection->closed = true;
}

/* Returns whether the connection has been closed. */
static bool serve_connection(struct relay *relay, struct connection *connection)
{
    const enum outcome inward = move_data(&connection->inward, relay->chunk);
    const enum outcome outward = move_data(&connection->outward, relay->chunk);
    struct epoll_event again = {.events = EVENTS, .data.ptr = connection};
    bool ended = inward == ENDED || outward == ENDED;
    if (!ended && (inward == HAS_MORE || outward == HAS_MORE)) {
        /* Changing the registration reports a ready descriptor once more. */
        ended = epoll_ctl(relay->epoll, EPOLL_CTL_MOD, connection->inward.from, &again) < 0 ||
                epoll_ctl(relay->epoll, EPOLL_CTL_MOD, connection->outward.from, &again) < 0;
    }
    if (ended) {
        connection_close(relay, connection);
    }
    return ended;
}

static void *relay_main(void *ud)
{
    struct relay *relay = ud;
    for (bool stops = false; !stops;) {
        struct epoll_event events[EVENTS_MAX];
        struct connection *closed[EVENTS_MAX]; /* a later event of the batch may still name them */
        size_t closed_count = 0;
        const int count = epoll_wait(relay->epoll, events, EVENTS_MAX, -1);
        for (int i = 0; i < count; i++) {
            struct connection *connection = events[i].data.ptr;
            stops = stops || connection == NULL;
            pthread_mutex_lock(&relay->lock);
            if (connection != NULL && !connection->closed && serve_connection(relay, connection)) {
                closed[closed_count++] = connection;
            }
            pthread_mutex_unlock(&relay->lock);
        }
        for (size_t i = 0; i < closed_count; i++) {
            free(closed[i]);
        }
    }
    return NULL;
}

/* ---- new connections ---- */

/* Writes the abstract name for the client of `fd`, and returns its length or 0. */
static socklen_t name_for_client(int fd, struct sockaddr_un *name)
{
    struct sockaddr_storage client;
    socklen_t size = sizeof client;
    char host[INET6_ADDRSTRLEN + 16], port[8], random[2 * NAME_RANDOM_BYTES + 1];
    if (getpeername(fd, (struct sockaddr *)&client, &size) < 0 ||
        getnameinfo((struct sockaddr *)&client, size, host, sizeof host, port, sizeof port,
                    NI_NUMERICHOST | NI_NUMERICSERV) != 0) {
        return 0;
    }
    const char *address = str_prefix(host, "::ffff:") && strchr(host, '.') != NULL ? host + strlen("::ffff:") : host;
    const bool v6 = strchr(address, ':') != NULL;
    random_hex(random, NAME_RANDOM_BYTES); /* no other process can take the name first */
    *name = (struct sockaddr_un){.sun_family = AF_UNIX};
    const int length = snprintf(name->sun_path + 1, sizeof name->sun_path - 1, NAME_PREFIX "%s-%s%s%s:%s", random,
                                v6 ? "[" : "", address, v6 ? "]" : "", port);
    return (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + (size_t)length);
}

const char *relay__client_address(const char *name)
{
    const size_t skipped = strlen(NAME_PREFIX) + (size_t)2 * NAME_RANDOM_BYTES + 1;
    return str_prefix(name, NAME_PREFIX) && strlen(name) > skipped ? name + skipped : name;
}

/* Returns -1 with errno set. Connecting to a Unix socket either succeeds at once or finds its backlog full. */
static int connect_for_client(const struct relay *relay, int client)
{
    struct sockaddr_un own, server = {.sun_family = AF_UNIX};
    const socklen_t own_size = name_for_client(client, &own);
    snprintf(server.sun_path, sizeof server.sun_path, "%s", relay->path);
    const int fd = own_size > 0 ? socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0) : -1;
    if (fd >= 0 && (bind(fd, (struct sockaddr *)&own, own_size) < 0 ||
                    connect(fd, (struct sockaddr *)&server, sizeof server) < 0)) {
        const int reason = errno;
        close(fd);
        errno = reason;
        return -1;
    }
    return fd;
}

void relay__take(struct relay *relay, int fd)
{
    const int server = connect_for_client(relay, fd), unread_ms = UNREAD_MS_MAX;
    if (server < 0) {
        log_info("rpc.relay", "errno=%d", errno);
        close(fd);
        return;
    }
    (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &unread_ms, sizeof unread_ms); /* fails if it is not TCP */
    struct connection *connection = xcalloc(1, sizeof *connection);
    connection->inward = (struct direction){.from = fd, .to = server};
    connection->outward = (struct direction){.from = server, .to = fd};
    struct epoll_event event = {.events = EVENTS, .data.ptr = connection};
    pthread_mutex_lock(&relay->lock);
    connection->next = relay->connections;
    if (connection->next != NULL) {
        connection->next->previous = connection;
    }
    relay->connections = connection;
    if (epoll_ctl(relay->epoll, EPOLL_CTL_ADD, fd, &event) < 0) {
        connection_close(relay, connection);
        free(connection);
    } else if (epoll_ctl(relay->epoll, EPOLL_CTL_ADD, server, &event) < 0) {
        shutdown(fd, SHUT_RDWR); /* the thread may already have an event for the connection, so it must free it */
    }
    pthread_mutex_unlock(&relay->lock);
}

/* ---- the relay ---- */

static void relay_free(struct relay *relay)
{
    const int fds[] = {relay->directory, relay->epoll, relay->stop};
    for (size_t i = 0; i < countof(fds); i++) {
        if (fds[i] >= 0) {
            close(fds[i]);
        }
    }
    pthread_mutex_destroy(&relay->lock);
    free(relay);
}

static int relay_start(struct relay *relay, const char *directory, struct error *err)
{
    struct epoll_event stop = {.events = EPOLLIN, .data.ptr = NULL};
    relay->directory = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (relay->directory < 0) {
        return error_errno(err, errno, "Failed to open %s", directory);
    }
    snprintf(relay->path, sizeof relay->path, "/proc/self/fd/%d/tls.socket", relay->directory);
    relay->epoll = epoll_create1(EPOLL_CLOEXEC);
    relay->stop = eventfd(0, EFD_CLOEXEC);
    if (relay->epoll < 0 || relay->stop < 0 || epoll_ctl(relay->epoll, EPOLL_CTL_ADD, relay->stop, &stop) < 0) {
        return error_errno(err, errno, "Failed to create the relay for gRPC connections");
    }
    const int failure = pthread_create(&relay->thread, NULL, relay_main, relay);
    if (failure != 0) {
        return error_errno(err, failure, "Failed to start the relay for gRPC connections");
    }
    pthread_setname_np(relay->thread, "rpc-relay");
    return STATUS_OK;
}

struct relay *relay__create(const char *directory, struct error *err)
{
    struct relay *relay = xcalloc(1, sizeof *relay);
    relay->epoll = relay->stop = -1;
    pthread_mutex_init(&relay->lock, NULL);
    if (relay_start(relay, directory, err) != STATUS_OK) {
        relay_free(relay);
        return NULL;
    }
    return relay;
}

const char *relay__path(const struct relay *relay)
{
    return relay->path;
}

int relay__protect(const struct relay *relay, struct error *err)
{
    return chmod(relay->path, 0600) < 0 ? error_errno(err, errno, "Failed to protect gRPC's TLS socket") : STATUS_OK;
}

void relay__destroy(struct relay *relay)
{
    if (relay == NULL) {
        return;
    }
    const int woken = eventfd_write(relay->stop, 1);
    covey_assert(woken == 0);
    pthread_join(relay->thread, NULL);
    for (struct connection *connection = relay->connections, *next = NULL; connection != NULL; connection = next) {
        next = connection->next;
        move_data(&connection->outward, relay->chunk); /* the server's last frames, as far as the client takes them */
        connection_close(relay, connection);
        free(connection);
    }
    unlink(relay->path); /* gRPC may have removed it */
    relay_free(relay);
}
