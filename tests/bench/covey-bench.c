/* HTTP load generator for tests/bench/run. Repeats one request over N keep-alive TLS connections, in one thread with
 * epoll and OpenSSL to keep the client's cost low. Prints one line of JSON: requests, errors, seconds, rate, latencies.
 *
 * covey-bench --address H:P[,H:P…] --cert BASE --method M --path P [--body TEXT] [--connections N] [--seconds S]
 *             [--wait] [--token BEARER, instead of --cert]
 *
 * BASE.crt and BASE.key are the client's certificate. Each `%N` in the path and body becomes the request's number. The
 * server's certificate is not verified, so use it on loopback only. A response other than 2xx or a broken connection
 * (which is reopened) counts as an error, and more than ERRORS_MAX end the run. Exits with 0 if at least one request
 * succeeded.
 *
 * With --wait, a request includes waiting for the operation that it starts, and counts only if the operation succeeds.
 * The run then lasts until the operations that are under way at its end have finished. */
#include "load.h"

#include <err.h>
#include <errno.h>
#include <getopt.h>
#include <openssl/err.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

enum {
    ERRORS_MAX = 1000,
    REQUEST_BYTES_MAX = 16 << 10,
    REPLY_BYTES_MAX = 64 << 20,
};

struct connection {
    SSL *ssl;
    const struct sockaddr_in *address;
    char request[REQUEST_BYTES_MAX];
    size_t request_bytes, sent_bytes;
    char *reply;
    size_t reply_bytes, reply_room;
    int64_t started_ns;
    bool greeting;   /* the request only makes the server recognize the client, and is not measured */
    bool waiting;    /* the request is the wait for an operation */
    uint32_t events; /* what epoll waits for */
};

static struct {
    SSL_CTX *tls;
    int epoll_fd;
    const char *method, *path, *body;
    char authorization[REQUEST_BYTES_MAX]; /* a whole header line, or "" */
    struct sockaddr_in addresses[LOAD_ADDRESSES_MAX];
    int address_count, connection_count;
    double seconds;
    bool wait;
    int64_t end_ns;
    int finished; /* connections that make no further request */
    int64_t errors, number;
    char last_error[256];
} bench = {.method = "GET", .body = "", .connection_count = 1, .seconds = 5};

static void note_error(const char *text)
{
    bench.errors++;
    snprintf(bench.last_error, sizeof bench.last_error, "%s", text);
}

/* Copies `from` with every %N replaced; returns the length or -1 when it does not fit. */
static int expand(char *to, size_t room, const char *from, int64_t number)
{
    size_t used = 0;
    for (const char *at = from; *at;) {
        int wrote;
        if (at[0] == '%' && at[1] == 'N') {
            wrote = snprintf(to + used, room - used, "%lld", (long long)number);
            at += 2;
        } else {
            wrote = snprintf(to + used, room - used, "%c", *at++);
        }
        if (wrote < 0 || used + (size_t)wrote >= room)
            return -1;
        used += (size_t)wrote;
    }
    to[used] = 0;
    return (int)used;
}

static void set_request(struct connection *connection, const char *method, const char *path, const char *body)
{
    int bytes =
        snprintf(connection->request, sizeof connection->request,
                 "%s %s HTTP/1.1\r\nHost: covey\r\n%sContent-Type: application/json\r\nContent-Length: %zu\r\n\r\n%s",
                 method, path, bench.authorization, strlen(body), body);
    if (bytes < 0 || (size_t)bytes >= sizeof connection->request)
        errx(2, "request too long");
    connection->request_bytes = (size_t)bytes;
    connection->sent_bytes = connection->reply_bytes = 0;
}

static void make_request(struct connection *connection)
{
    char path[2048], body[8192];
    int64_t number = ++bench.number;
    if (expand(path, sizeof path, bench.path, number) < 0 || expand(body, sizeof body, bench.body, number) < 0)
        errx(2, "path or body too long");
    set_request(connection, bench.method, path, body);
    connection->greeting = connection->waiting = false;
    connection->started_ns = load_now_ns();
}

/* Follows a response with the wait for its operation. Returns false if it names none. */
static bool make_wait(struct connection *connection)
{
    static const char prefix[] = "/1.0/operations/";
    const char *operation = strstr(connection->reply, prefix);
    char path[128];
    if (!operation)
        return false;
    snprintf(path, sizeof path, "%s%.36s/wait", prefix, operation + strlen(prefix));
    set_request(connection, "GET", path, "");
    connection->waiting = true;
    return true;
}

/* Connects and completes the handshake, blocking. This is outside the measured time, except after errors. */
static bool open_connection(struct connection *connection)
{
    connection->ssl = load_connect(bench.tls, connection->address);
    if (!connection->ssl)
        return false;
    connection->events = EPOLLIN | EPOLLOUT;
    struct epoll_event event = {.events = connection->events, .data.ptr = connection};
    if (epoll_ctl(bench.epoll_fd, EPOLL_CTL_ADD, SSL_get_fd(connection->ssl), &event))
        err(2, "epoll_ctl");
    make_request(connection);
    return true;
}

static void reopen(struct connection *connection)
{
    load_close(connection->ssl); /* also removes it from the epoll set */
    while (!open_connection(connection)) {
        note_error("cannot connect");
        if (bench.errors > ERRORS_MAX)
            errx(2, "too many errors: cannot connect");
        struct timespec pause = {.tv_nsec = 10000000};
        nanosleep(&pause, NULL);
    }
}

static void watch(struct connection *connection, uint32_t events)
{
    if (events == connection->events)
        return;
    connection->events = events;
    struct epoll_event event = {.events = events, .data.ptr = connection};
    if (epoll_ctl(bench.epoll_fd, EPOLL_CTL_MOD, SSL_get_fd(connection->ssl), &event))
        err(2, "epoll_ctl");
}

/* 1 when a chunked body ends exactly at `end`, 0 when more must come, -1 when it is malformed. */
static int chunked_complete(const char *at, const char *end)
{
    for (;;) {
        const char *line = memmem(at, (size_t)(end - at), "\r\n", 2);
        if (!line)
            return 0;
        char *after;
        unsigned long long size = strtoull(at, &after, 16);
        if (after == at || size > REPLY_BYTES_MAX)
            return -1;
        if ((unsigned long long)(end - line) < size + 4)
            return 0;
        if (!size)
            return 1;
        at = line + 2 + size + 2;
    }
}

/* Returns 1 if the response is complete, 0 if more must arrive, and -1 if it is malformed. */
static int reply_complete(const struct connection *connection)
{
    const char *head_end = memmem(connection->reply, connection->reply_bytes, "\r\n\r\n", 4);
    if (!head_end)
        return 0;
    const char *body = head_end + 4, *end = connection->reply + connection->reply_bytes;
    for (const char *line = connection->reply; line < head_end;) {
        const char *next = memmem(line, (size_t)(body - line), "\r\n", 2);
        if (!strncasecmp(line, "content-length:", 15))
            return end - body >= strtoll(line + 15, NULL, 10);
        if (!strncasecmp(line, "transfer-encoding: chunked", 26))
            return chunked_complete(body, end);
        line = next + 2;
    }
    return -1;
}

static void finish_request(struct connection *connection)
{
    if (connection->greeting) {
        make_request(connection);
        watch(connection, EPOLLIN | EPOLLOUT);
        return;
    }
    bool good = connection->reply_bytes > 12 && connection->reply[9] == '2';
    if (good && bench.wait && !connection->waiting && make_wait(connection)) {
        watch(connection, EPOLLIN | EPOLLOUT);
        return;
    }
    if (good && (!bench.wait || (connection->waiting && strstr(connection->reply, "\"err\":\"\"")))) {
        load_answered(connection->started_ns);
    } else {
        const char *body = strstr(connection->reply, "\r\n\r\n");
        note_error(body ? body + 4 : connection->reply);
    }
    if (bench.wait && load_now_ns() >= bench.end_ns) {
        connection->reply_bytes = 0;
        bench.finished++;
        return;
    }
    make_request(connection);
    watch(connection, EPOLLIN | EPOLLOUT);
}

/* false: the connection is broken. */
static bool send_some(struct connection *connection)
{
    while (connection->sent_bytes < connection->request_bytes) {
        int wrote = SSL_write(connection->ssl, connection->request + connection->sent_bytes,
                              (int)(connection->request_bytes - connection->sent_bytes));
        if (wrote <= 0) {
            int why = SSL_get_error(connection->ssl, wrote);
            return why == SSL_ERROR_WANT_WRITE || why == SSL_ERROR_WANT_READ;
        }
        connection->sent_bytes += (size_t)wrote;
    }
    watch(connection, EPOLLIN);
    return true;
}

static bool receive_some(struct connection *connection)
{
    for (;;) {
        if (connection->reply_room - connection->reply_bytes < 16 << 10) {
            size_t room = connection->reply_room ? connection->reply_room * 2 : 64 << 10;
            char *grown = room > REPLY_BYTES_MAX ? NULL : realloc(connection->reply, room);
            if (!grown)
                errx(2, "reply too long");
            connection->reply = grown;
            connection->reply_room = room;
        }
        size_t room = connection->reply_room - connection->reply_bytes - 1;
        int got = SSL_read(connection->ssl, connection->reply + connection->reply_bytes, (int)room);
        if (got <= 0) {
            int why = SSL_get_error(connection->ssl, got);
            return why == SSL_ERROR_WANT_READ || why == SSL_ERROR_WANT_WRITE;
        }
        connection->reply_bytes += (size_t)got;
        connection->reply[connection->reply_bytes] = 0;
        int complete = reply_complete(connection);
        if (complete < 0)
            return false;
        if (complete > 0)
            finish_request(connection);
    }
}

/* Until its first request a connection counts as untrusted, and the server keeps few of those from one address. */
static bool greet(struct connection *connection)
{
    set_request(connection, "GET", "/", "");
    connection->greeting = true;
    return send_some(connection);
}

static int run(void)
{
    struct connection *connections = calloc((size_t)bench.connection_count, sizeof *connections);
    if (!connections)
        errx(2, "out of memory");
    for (int i = 0; i < bench.connection_count; i++) {
        connections[i].address = &bench.addresses[i % bench.address_count];
        if (!open_connection(&connections[i]) || !greet(&connections[i]))
            errx(2, "cannot connect, or the server refused the handshake");
    }
    load_begin();
    int64_t started = load_now_ns();
    bench.end_ns = started + (int64_t)(bench.seconds * 1e9);
    for (int i = 0; i < bench.connection_count; i++)
        connections[i].started_ns = started;
    while ((bench.wait ? bench.finished < bench.connection_count : load_now_ns() < bench.end_ns) &&
           bench.errors <= ERRORS_MAX) {
        struct epoll_event events[64];
        int count = epoll_wait(bench.epoll_fd, events, 64, LOAD_STALL_MS_MAX);
        if (count == 0)
            errx(2, "no answer at all");
        if (count < 0 && errno != EINTR)
            err(2, "epoll_wait");
        for (int i = 0; i < count; i++) {
            struct connection *connection = events[i].data.ptr;
            ERR_clear_error();
            if (!send_some(connection) || !receive_some(connection)) {
                note_error("connection broken");
                reopen(connection);
            }
        }
    }
    int code = load_report(bench.errors);
    for (int i = 0; i < bench.connection_count; i++) {
        load_close(connections[i].ssl);
        free(connections[i].reply);
    }
    free(connections);
    if (bench.errors)
        fprintf(stderr, "covey-bench: %lld errors, last: %s\n", (long long)bench.errors, bench.last_error);
    return code;
}

int main(int argc, char **argv)
{
    static const struct option options[] = {{"address", 1, NULL, 'a'}, {"cert", 1, NULL, 'c'},
                                            {"method", 1, NULL, 'm'},  {"path", 1, NULL, 'p'},
                                            {"body", 1, NULL, 'b'},    {"connections", 1, NULL, 'n'},
                                            {"seconds", 1, NULL, 's'}, {"wait", 0, NULL, 'w'},
                                            {"token", 1, NULL, 't'},   {NULL, 0, NULL, 0}};
    const char *cert = NULL;
    for (int option; (option = getopt_long(argc, argv, "", options, NULL)) != -1;) {
        switch (option) {
        case 'a':
            bench.address_count = load_addresses(optarg, bench.addresses);
            break;
        case 'c':
            cert = optarg;
            break;
        case 't':
            snprintf(bench.authorization, sizeof bench.authorization, "Authorization: Bearer %s\r\n", optarg);
            break;
        case 'm':
            bench.method = optarg;
            break;
        case 'p':
            bench.path = optarg;
            break;
        case 'b':
            bench.body = optarg;
            break;
        case 'n':
            bench.connection_count = (int)strtol(optarg, NULL, 10);
            break;
        case 's':
            bench.seconds = strtod(optarg, NULL);
            break;
        case 'w':
            bench.wait = true;
            break;
        default:
            return 2;
        }
    }
    if (!bench.address_count || !bench.path || (!cert && !*bench.authorization) || bench.connection_count < 1 ||
        bench.connection_count > LOAD_OUTSTANDING_MAX || bench.seconds <= 0)
        errx(2, "--address, --cert or --token, --path are needed; 1 to 1024 connections; seconds above 0");
    signal(SIGPIPE, SIG_IGN);
    bench.tls = load_tls(cert);
    bench.epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    if (bench.epoll_fd < 0)
        errx(2, "out of resources");
    int code = run();
    SSL_CTX_free(bench.tls);
    close(bench.epoll_fd);
    return code;
}
