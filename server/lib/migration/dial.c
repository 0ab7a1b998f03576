/* The WebSocket client. It connects with TLS to a server that is identified by its certificate, upgrades the HTTP
 * connection, and starts a reading thread. The lock protects the connection, and is not held while waiting for the
 * socket.
 *
 * The daemon does not link libcurl, which would load Kerberos, LDAP and two dozen other libraries into it. Debian 12's
 * has no WebSockets either, so it could replace only the connecting. */
#include "stream.h"

#include "proto/core/cert.h"
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <openssl/evp.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>
#include <wslay/wslay.h>

enum {
    DIAL_MS = 5000,       /* for each step of the connection to one address */
    FULL_MS = 120 * 1000, /* the other side must accept some data within this time */
    HEAD_BYTES_MAX = 16 << 10,
    NONCE_BYTES = 16,
    NAME_BYTES_MAX = 256,
};

struct dialled {
    atomic_int refs; /* held by the carrier and the reading thread */
    struct migration_stream *stream;
    int fd, wake[2];      /* `wake` is a pipe that wakes the reading thread */
    pthread_mutex_t lock; /* protects the fields below */
    SSL_CTX *context;
    SSL *ssl;
    wslay_event_context_ptr wslay;
    bool paused, closed;
    uint8_t opcode;     /* of the message that is coming in */
    bool control_frame; /* a control frame may arrive between the frames of a message */
};

struct url_parts {
    char host[NAME_BYTES_MAX], port[8];
    const char *path;
};

static void dialled_unref(struct dialled *in)
{
    if (atomic_fetch_sub(&in->refs, 1) != 1) {
        return;
    }
    if (in->wslay != NULL) {
        wslay_event_context_free(in->wslay);
    }
    SSL_free(in->ssl);
    SSL_CTX_free(in->context);
    for (int i = 0; i < 2; i++) {
        if (in->wake[i] >= 0) {
            close(in->wake[i]);
        }
    }
    if (in->fd >= 0) {
        close(in->fd);
    }
    pthread_mutex_destroy(&in->lock);
    migration_stream_unref(in->stream);
    free(in);
}

/* ---- the connection ---- */

/* https://HOST:PORT/PATH, HOST perhaps in brackets. */
static int read_url(const char *url, struct url_parts *out, struct error *err)
{
    static const char scheme[] = "https://";
    const char *host = str_prefix(url, scheme) ? url + sizeof scheme - 1 : "", *path = strchr(host, '/');
    const bool bracket = *host == '[';
    const char *end =
        path != NULL ? (bracket ? memchr(host, ']', (size_t)(path - host)) : memchr(host, ':', (size_t)(path - host)))
                     : NULL;
    const char *port = end != NULL && bracket ? end + 1 : end;
    host += bracket;
    if (port == NULL || *port != ':' || end == host || (size_t)(end - host) >= sizeof out->host || path - port < 2 ||
        (size_t)(path - port) > sizeof out->port || strpbrk(url, " \r\n") != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Not the URL of an operation: \"%.200s\"", url);
    }
    snprintf(out->host, sizeof out->host, "%.*s", (int)(end - host), host);
    snprintf(out->port, sizeof out->port, "%.*s", (int)(path - port - 1), port + 1);
    out->path = path;
    return STATUS_OK;
}

static bool wait_for(int fd, short events, int64_t until_ms)
{
    int64_t left = until_ms - time_mono_ms();
    struct pollfd one = {.fd = fd, .events = events};
    return left > 0 && poll(&one, 1, (int)left) > 0;
}

static int open_socket(const struct url_parts *place, struct error *err)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *list = NULL;
    int fd = -1, failed = getaddrinfo(place->host, place->port, &hints, &list);
    if (failed != 0) {
        error_set(err, STATUS_UNAVAILABLE, "Failed to find \"%s\": %s", place->host, gai_strerror(failed));
        return -1;
    }
    int why = ETIMEDOUT;
    for (const struct addrinfo *one = list; one != NULL && fd < 0; one = one->ai_next) {
        fd = socket(one->ai_family, one->ai_socktype | SOCK_CLOEXEC | SOCK_NONBLOCK, one->ai_protocol);
        if (fd < 0) {
            why = errno;
            continue;
        }
        socklen_t size = sizeof why;
        why = connect(fd, one->ai_addr, one->ai_addrlen) < 0 ? errno : 0;
        if (why == EINPROGRESS) {
            why = ETIMEDOUT;
            if (wait_for(fd, POLLOUT, time_mono_ms() + DIAL_MS)) {
                getsockopt(fd, SOL_SOCKET, SO_ERROR, &why, &size);
            }
        }
        if (why != 0) {
            close(fd);
            fd = -1;
        }
    }
    freeaddrinfo(list);
    if (fd < 0) {
        error_errno(err, why, "Failed to connect to %s port %s", place->host, place->port);
        err->code = STATUS_UNAVAILABLE;
    }
    return fd;
}

/* TCP keepalive detects a dead server, because LXD answers no pings while it sends. */
static void keep_alive(int fd)
{
    const int on = 1, idle_s = 30, every_s = 10, tries = 6;
    if (setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) < 0 ||
        setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on) < 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s) < 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &every_s, sizeof every_s) < 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &tries, sizeof tries) < 0) {
        log_debug("migration.socket", "errno=%d", errno);
    }
}

/* Waits for the socket, and returns whether the TLS call should be repeated. */
static bool wait_to_retry(struct dialled *in, int result, int64_t until_ms)
{
    int why = SSL_get_error(in->ssl, result);
    return (why == SSL_ERROR_WANT_READ && wait_for(in->fd, POLLIN, until_ms)) ||
           (why == SSL_ERROR_WANT_WRITE && wait_for(in->fd, POLLOUT, until_ms));
}

static int check_certificate(const struct dialled *in, const char *wanted, struct error *err)
{
    char expected[FINGERPRINT_SIZE], found[FINGERPRINT_SIZE];
    uint8_t hash[EVP_MAX_MD_SIZE];
    unsigned len = 0;
    if (str_empty(wanted)) {
        return SSL_get_verify_result(in->ssl) == X509_V_OK
                   ? STATUS_OK
                   : error_set(err, STATUS_UNAVAILABLE, "The other server's certificate is not known");
    }
    if (cert_fingerprint(wanted, expected, err) != STATUS_OK) {
        return (int)err->code;
    }
    X509 *own = SSL_get1_peer_certificate(in->ssl);
    const bool read = own != NULL && X509_digest(own, EVP_sha256(), hash, &len) == 1 && 2UL * len < sizeof found;
    X509_free(own);
    if (read) {
        hex_encode(hash, len, found);
    }
    return read && strcmp(found, expected) == 0
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "The other server's certificate differs from the requested one");
}

static int begin_tls(struct dialled *in, const struct url_parts *place, const char *certificate, struct error *err)
{
    const int64_t until = time_mono_ms() + DIAL_MS;
    in->context = SSL_CTX_new(TLS_client_method());
    if (in->context == NULL || SSL_CTX_set_min_proto_version(in->context, TLS1_2_VERSION) != 1 ||
        SSL_CTX_set_default_verify_paths(in->context) != 1 || (in->ssl = SSL_new(in->context)) == NULL ||
        SSL_set_fd(in->ssl, in->fd) != 1) {
        return error_set(err, STATUS_INTERNAL, "Failed to begin TLS");
    }
    SSL_set_mode(in->ssl, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    if (SSL_set1_host(in->ssl, place->host) != 1 || SSL_set_tlsext_host_name(in->ssl, place->host) != 1) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Not the name of a server: \"%s\"", place->host);
    }
    int done;
    do {
        done = SSL_connect(in->ssl);
    } while (done <= 0 && wait_to_retry(in, done, until));
    return done > 0 ? check_certificate(in, certificate, err)
                    : error_set(err, STATUS_UNAVAILABLE, "%s port %s does not speak TLS", place->host, place->port);
}

/* ---- the upgrade ---- */

static int send_head(struct dialled *in, const struct buf *head, int64_t until_ms, struct error *err)
{
    for (size_t done = 0; done < head->len;) {
        int n = SSL_write(in->ssl, head->data + done, (int)(head->len - done));
        done += n > 0 ? (size_t)n : 0;
        if (n <= 0 && !wait_to_retry(in, n, until_ms)) {
            return error_set(err, STATUS_UNAVAILABLE, "Failed to send the request to the other server");
        }
    }
    return STATUS_OK;
}

/* Reads byte by byte, because what follows the head belongs to the WebSocket. */
static int read_head(struct dialled *in, char head[HEAD_BYTES_MAX], int64_t until_ms, struct error *err)
{
    size_t len = 0;
    head[0] = '\0';
    while (len < HEAD_BYTES_MAX - 1 && (len < 4 || memcmp(head + len - 4, "\r\n\r\n", 4) != 0)) {
        int n = SSL_read(in->ssl, head + len, 1);
        len += n > 0 ? 1 : 0;
        if (n <= 0 && !wait_to_retry(in, n, until_ms)) {
            return error_set(err, STATUS_UNAVAILABLE, "The other server did not respond");
        }
    }
    head[len] = '\0';
    return STATUS_OK;
}

static int upgrade(struct dialled *in, const struct url_parts *place, const char *secret, struct error *err)
{
    const int64_t until = time_mono_ms() + DIAL_MS;
    uint8_t nonce[NONCE_BYTES];
    struct buf request = {0};
    char *head = xmalloc(HEAD_BYTES_MAX);
    random_bytes(nonce, sizeof nonce);
    const char *query = strchr(place->path, '?');
    buf_printf(&request, "GET %.*s/websocket?secret=%s%s%s HTTP/1.1\r\nHost: %s:%s\r\n",
               (int)(query != NULL ? (size_t)(query - place->path) : strlen(place->path)), place->path, secret,
               query != NULL ? "&" : "", query != NULL ? query + 1 : "", place->host, place->port);
    buf_puts(&request, "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: ");
    buf_base64(&request, nonce, sizeof nonce);
    buf_puts(&request, "\r\n\r\n");
    int status = send_head(in, &request, until, err);
    if (status == STATUS_OK) {
        status = read_head(in, head, until, err);
    }
    if (status == STATUS_OK && !str_prefix(head, "HTTP/1.1 101")) {
        status = error_set(err, STATUS_UNAVAILABLE, "The other server refuses the stream: %.*s",
                           (int)strcspn(head, "\r\n"), head);
    }
    buf_free(&request);
    free(head);
    return status;
}

/* ---- wslay ---- */

static ssize_t on_recv(wslay_event_context_ptr context, uint8_t *data, size_t len, int flags, void *ud)
{
    struct dialled *in = ud;
    int n = in->paused ? -1 : SSL_read(in->ssl, data, (int)len);
    if (n > 0) {
        return n;
    }
    int why = in->paused ? SSL_ERROR_WANT_READ : SSL_get_error(in->ssl, n);
    const bool later = why == SSL_ERROR_WANT_READ || why == SSL_ERROR_WANT_WRITE;
    wslay_event_set_error(context, later ? WSLAY_ERR_WOULDBLOCK : WSLAY_ERR_CALLBACK_FAILURE);
    return -1;
}

static ssize_t on_send(wslay_event_context_ptr context, const uint8_t *data, size_t len, int flags, void *ud)
{
    struct dialled *in = ud;
    int n = SSL_write(in->ssl, data, (int)len);
    if (n > 0) {
        return n;
    }
    int why = SSL_get_error(in->ssl, n);
    const bool later = why == SSL_ERROR_WANT_READ || why == SSL_ERROR_WANT_WRITE;
    wslay_event_set_error(context, later ? WSLAY_ERR_WOULDBLOCK : WSLAY_ERR_CALLBACK_FAILURE);
    return -1;
}

static int on_mask(wslay_event_context_ptr context, uint8_t *out, size_t len, void *ud)
{
    random_bytes(out, len);
    return 0;
}

static void on_frame_start(wslay_event_context_ptr context, const struct wslay_event_on_frame_recv_start_arg *arg,
                           void *ud)
{
    struct dialled *in = ud;
    in->control_frame = arg->opcode >= WSLAY_CONNECTION_CLOSE;
    if (arg->opcode == WSLAY_TEXT_FRAME || arg->opcode == WSLAY_BINARY_FRAME) {
        in->opcode = arg->opcode;
    }
}

static void on_chunk(wslay_event_context_ptr context, const struct wslay_event_on_frame_recv_chunk_arg *arg, void *ud)
{
    struct dialled *in = ud;
    if (!in->control_frame && in->opcode == WSLAY_BINARY_FRAME && arg->data_length > 0 &&
        !migration_stream_put(in->stream, arg->data, arg->data_length, false)) {
        in->paused = true;
    }
}

static void on_message(wslay_event_context_ptr context, const struct wslay_event_on_msg_recv_arg *arg, void *ud)
{
    struct dialled *in = ud;
    if (arg->opcode == WSLAY_TEXT_FRAME) {
        migration_stream_put(in->stream, NULL, 0, false);
    } else if (arg->opcode == WSLAY_BINARY_FRAME) {
        migration_stream_put(in->stream, "", 0, true);
    }
}

/* ---- the thread ---- */

static void wake_reader(struct dialled *in)
{
    if (write(in->wake[1], "", 1) < 0 && errno != EAGAIN) {
        log_debug("migration.wake", "errno=%d", errno);
    }
}

/* Returns false once the connection has ended. The lock is held. */
static bool run_wslay(const struct dialled *in)
{
    if (in->closed || wslay_event_recv(in->wslay) != 0) {
        return false;
    }
    return wslay_event_send(in->wslay) == 0 && (wslay_event_want_read(in->wslay) || wslay_event_want_write(in->wslay));
}

static void *read_main(void *ud)
{
    struct dialled *in = ud;
    for (bool more = true; more;) {
        char bytes[64];
        pthread_mutex_lock(&in->lock);
        more = run_wslay(in);
        struct pollfd fds[2] = {{.fd = in->paused ? -1 : in->fd, .events = POLLIN},
                                {.fd = in->wake[0], .events = POLLIN}};
        pthread_mutex_unlock(&in->lock);
        if (more && poll(fds, 2, -1) > 0 && fds[1].revents != 0 && read(in->wake[0], bytes, sizeof bytes) < 0) {
            log_debug("migration.wake", "errno=%d", errno);
        }
    }
    migration_stream_lost(in->stream);
    dialled_unref(in);
    return NULL;
}

/* ---- the carrier ---- */

static int carrier_send(void *ud, const void *data, size_t len, struct error *err)
{
    struct dialled *in = ud;
    const struct wslay_event_msg message = {data != NULL ? WSLAY_BINARY_FRAME : WSLAY_TEXT_FRAME,
                                            data != NULL ? data : (const uint8_t *)"", len};
    pthread_mutex_lock(&in->lock);
    bool well = !in->closed && wslay_event_queue_msg(in->wslay, &message) == 0 && wslay_event_send(in->wslay) == 0;
    while (well && wslay_event_want_write(in->wslay)) { /* the socket is full */
        pthread_mutex_unlock(&in->lock);
        well = wait_for(in->fd, POLLOUT, time_mono_ms() + FULL_MS);
        pthread_mutex_lock(&in->lock);
        well = well && !in->closed && wslay_event_send(in->wslay) == 0;
    }
    pthread_mutex_unlock(&in->lock);
    return well ? STATUS_OK : error_set(err, STATUS_UNAVAILABLE, "The connection to the other server broke off");
}

static void carrier_resume(void *ud)
{
    struct dialled *in = ud;
    pthread_mutex_lock(&in->lock);
    in->paused = false;
    pthread_mutex_unlock(&in->lock);
    wake_reader(in);
}

static void carrier_close(void *ud)
{
    struct dialled *in = ud;
    pthread_mutex_lock(&in->lock);
    if (wslay_event_queue_close(in->wslay, WSLAY_CODE_NORMAL_CLOSURE, NULL, 0) != 0 ||
        wslay_event_send(in->wslay) != 0) {
        log_debug("migration.close", "the other server is gone");
    }
    in->closed = true;
    shutdown(in->fd, SHUT_WR);
    pthread_mutex_unlock(&in->lock);
    wake_reader(in);
    dialled_unref(in);
}

int migration_dial(struct migration_stream *stream, const char *url, const char *secret, const char *certificate,
                   struct error *err)
{
    static const struct wslay_event_callbacks callbacks = {.recv_callback = on_recv,
                                                           .send_callback = on_send,
                                                           .genmask_callback = on_mask,
                                                           .on_frame_recv_start_callback = on_frame_start,
                                                           .on_frame_recv_chunk_callback = on_chunk,
                                                           .on_msg_recv_callback = on_message};
    static const struct migration_carrier carrier = {carrier_send, carrier_resume, carrier_close};
    struct url_parts place = {.path = ""};
    if (read_url(url, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct dialled *in = xcalloc(1, sizeof *in);
    atomic_init(&in->refs, 1);
    pthread_mutex_init(&in->lock, NULL);
    in->wake[0] = in->wake[1] = -1;
    in->stream = migration_stream_ref(stream);
    in->fd = open_socket(&place, err);
    int status = in->fd < 0 ? (int)err->code : begin_tls(in, &place, certificate, err);
    if (status == STATUS_OK) {
        status = upgrade(in, &place, secret, err);
    }
    if (status == STATUS_OK && pipe2(in->wake, O_CLOEXEC | O_NONBLOCK) < 0) {
        status = error_errno(err, errno, "Failed to create a pipe");
    }
    if (status != STATUS_OK) {
        dialled_unref(in);
        return status;
    }
    keep_alive(in->fd);
    if (wslay_event_context_client_init(&in->wslay, &callbacks, in) != 0) {
        core_oom();
    }
    wslay_event_config_set_no_buffering(in->wslay, 1);
    wslay_event_config_set_max_recv_msg_length(in->wslay, INT64_MAX);
    if (!migration_stream_connect(stream, &carrier, in)) { /* it was cancelled meanwhile */
        dialled_unref(in);
        return error_set(err, STATUS_CANCELLED, "The migration was cancelled");
    }
    pthread_t thread;
    atomic_fetch_add(&in->refs, 1); /* the thread's reference */
    if (pthread_create(&thread, NULL, read_main, in) != 0) {
        migration_stream_lost(stream);
        dialled_unref(in);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    pthread_detach(thread);
    return STATUS_OK;
}
