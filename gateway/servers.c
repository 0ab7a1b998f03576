/* Starts and stops the three libmicrohttpd servers, each with one epoll thread, and tracks their connections. http.c
 * handles the requests. */
#include "http.h"
#include "request.h"
#include "websocket.h"

#include "proto/core/cleanup.h"
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

enum { QUIESCE_MS_MAX = 500, QUIESCE_POLL_US = 200 };

/* The deepest JSON that jansson takes needs 164 KiB. Sanitizers need several times as much. */
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
enum { HTTP_STACK_BYTES = 2 << 20 };
#else
enum { HTTP_STACK_BYTES = 256 << 10 };
#endif

static struct server {
    enum peer_kind kind; /* the initial kind of its connections */
    struct MHD_Daemon *daemon;
    struct listener listener;
    struct sockaddr_un address;
    atomic_bool must_quiesce;
    atomic_int quiesced_fd; /* the listening socket once libmicrohttpd has returned it, or -1 */
} server_unix = {.kind = PEER_LOCAL}, server_guest = {.kind = PEER_GUEST}, server_tls = {.kind = PEER_STRANGER};
static struct server *const servers[] = {&server_unix, &server_guest, &server_tls};
enum { SERVERS = countof(servers) };
static atomic_bool
    /* indexed by descriptor; valid from http_take_tls until libmicrohttpd reports the connection */
    metrics_only[2 * GATEWAY_FILES];
static atomic_uint tls_open; /* connections passed to libmicrohttpd, including those that wait for its thread */
static atomic_bool draining;

bool gateway_draining(void)
{
    return atomic_load_explicit(&draining, memory_order_relaxed);
}

static void on_connection(void *cls, struct MHD_Connection *connection, void **context,
                          enum MHD_ConnectionNotificationCode code)
{
    struct server *server = cls;
    struct peer *peer = *context;
    if (code == MHD_CONNECTION_NOTIFY_STARTED) {
        *context = peer = peer_open(connection, server->kind);
        peer->metrics_only = peer->tls && atomic_load(&metrics_only[peer->fd]);
        connection_add(peer);
        if (atomic_exchange(&server->must_quiesce, false)) {
            const int fd = MHD_quiesce_daemon(server->daemon);
            covey_assert(fd >= 0);
            atomic_store(&server->quiesced_fd, fd);
        }
        return;
    }
    *context = NULL;
    websocket_wait_released();
    connection_remove(peer);
    peer_close(peer);
    if (server == &server_tls)
        atomic_fetch_sub(&tls_open, 1);
}

static void on_log(void *cls, const char *fmt, va_list args)
{
    char text[512];
    (void)cls;
    if (!log_on(LOG_LEVEL_DEBUG))
        return;
    vsnprintf(text, sizeof(text), fmt, args);
    text[strcspn(text, "\r\n")] = '\0';
    log_debug("gateway.http", "text=\"%s\"", text);
}

[[noreturn]] static void on_panic(void *cls, const char *file, unsigned line, const char *reason)
{
    (void)cls;
    core_panic(file, (int)line, "libmicrohttpd: %s", reason != NULL ? reason : "?");
}

/* connections.c and http_take_tls enforce the connection limit. libmicrohttpd's own limit is set out of reach, because
 * version 0.9.75 deadlocks when an externally added connection exceeds it. */
static unsigned connection_limit(enum peer_kind kind)
{
    unsigned room = kind == PEER_LOCAL ? GATEWAY_LOCAL_MAX : GATEWAY_GUESTS_MAX;
    return kind == PEER_STRANGER ? INT_MAX : room + GATEWAY_CONNECTIONS_SPARE;
}

static bool server_start(struct server *server, int listen_fd)
{
    bool tls = server->kind == PEER_STRANGER;
    unsigned flags =
        MHD_USE_EPOLL_INTERNAL_THREAD | MHD_ALLOW_UPGRADE | MHD_ALLOW_SUSPEND_RESUME | MHD_USE_ITC | MHD_USE_ERROR_LOG;
    struct MHD_OptionItem tls_options[] = {
        {MHD_OPTION_HTTPS_PRIORITIES, 0, (void *)"NORMAL:-VERS-ALL:+VERS-TLS1.3"},
        {MHD_OPTION_HTTPS_CERT_CALLBACK2, 0, (void *)certificates_callback},
        {MHD_OPTION_END, 0, NULL},
    };
    struct MHD_OptionItem unix_options[] = {
        {MHD_OPTION_LISTEN_SOCKET, listen_fd, NULL},
        {MHD_OPTION_END, 0, NULL},
    };
    flags |= tls ? MHD_USE_TLS | MHD_USE_NO_LISTEN_SOCKET : 0;
    atomic_store(&server->quiesced_fd, -1);
    server->daemon = MHD_start_daemon(
        flags, 0, NULL, NULL, request_on_data, NULL, MHD_OPTION_EXTERNAL_LOGGER, on_log, NULL, MHD_OPTION_ARRAY,
        tls ? tls_options : unix_options, MHD_OPTION_URI_LOG_CALLBACK, request_on_uri, NULL,
        MHD_OPTION_UNESCAPE_CALLBACK, request_on_unescape, NULL, MHD_OPTION_NOTIFY_CONNECTION, on_connection, server,
        MHD_OPTION_NOTIFY_COMPLETED, request_on_completed, NULL, MHD_OPTION_CONNECTION_LIMIT,
        connection_limit(server->kind), MHD_OPTION_CONNECTION_TIMEOUT, (unsigned)GATEWAY_IDLE_S,
        MHD_OPTION_CONNECTION_MEMORY_LIMIT, (size_t)GATEWAY_CONNECTION_BYTES, MHD_OPTION_THREAD_STACK_SIZE,
        (size_t)HTTP_STACK_BYTES, MHD_OPTION_END);
    return server->daemon != NULL;
}

/* Opens the socket `name` of the state directory, and starts the server. */
static int serve_unix(struct server *server, const struct gateway_options *options, const char *name, mode_t mode,
                      int64_t group, struct error *err)
{
    AUTO(free_memory) char *path = xasprintf("%s/%s", options->dir, name);
    AUTO(free_memory) char *host_path = options->host_dir ? xasprintf("%s/%s", options->host_dir, name) : xstrdup(path);
    int fd = listener_open(&server->listener, path, host_path, mode, group, err);
    if (fd < 0)
        return err->code;
    server->address.sun_family = AF_UNIX;
    snprintf(server->address.sun_path, sizeof(server->address.sun_path), "%s", path);
    if (server_start(server, fd))
        return STATUS_OK;
    close(fd);
    return error_set(err, STATUS_INTERNAL, "the HTTP server could not be started");
}

int http_start(const struct gateway_options *options, struct error *err)
{
    char *folder = xasprintf("%s/" GATEWAY_GUEST_FOLDER, options->dir);
    atomic_store(&draining, false);
    http_refuse_requests(false);
    atomic_store(&tls_open, 0);
    MHD_set_panic_func(on_panic, NULL);
    certificates_init(options->dir);
    connections_init();
    int status = server_start(&server_tls, -1)
                     ? STATUS_OK
                     : error_set(err, STATUS_INTERNAL, "the HTTP server could not be started");
    if (status == STATUS_OK)
        status = dir_make(folder, 0755, err);
    if (status == STATUS_OK)
        status = serve_unix(&server_guest, options, GATEWAY_GUEST_FOLDER "/sock", 0666, -1, err);
    if (status == STATUS_OK)
        status = serve_unix(&server_unix, options, "unix.socket", 0660, options->group, err);
    free(folder);
    if (status != STATUS_OK) {
        http_quiesce();
        http_stop();
    }
    return status;
}

/* "192.0.2.1:1234" or "[2001:db8::1]:1234". */
static bool parse_address(const char *text, struct sockaddr_storage *out, socklen_t *len)
{
    char host[INET6_ADDRSTRLEN + 2];
    const char *colon = strrchr(text, ':');
    int64_t port;
    memset(out, 0, sizeof(*out));
    if (colon == NULL || (size_t)(colon - text) >= sizeof(host) || parse_i64(colon + 1, 0, 65535, &port) != 0)
        return false;
    memcpy(host, text, (size_t)(colon - text));
    host[colon - text] = '\0';
    if (host[0] == '[' && colon[-1] == ']') {
        struct sockaddr_in6 *in = (struct sockaddr_in6 *)out;
        host[strlen(host) - 1] = '\0';
        in->sin6_family = AF_INET6;
        in->sin6_port = htons((uint16_t)port);
        *len = sizeof(*in);
        return inet_pton(AF_INET6, host + 1, &in->sin6_addr) == 1;
    }
    struct sockaddr_in *in = (struct sockaddr_in *)out;
    in->sin_family = AF_INET;
    in->sin_port = htons((uint16_t)port);
    *len = sizeof(*in);
    return inet_pton(AF_INET, host, &in->sin_addr) == 1;
}

void http_take_tls(int fd, const char *address, bool metrics)
{
    struct sockaddr_storage addr;
    socklen_t len;
    int one = 1;
    if (gateway_draining() || fd >= (int)(countof(metrics_only)) || !parse_address(address, &addr, &len)) {
        log_warn("gateway.feed", "refused a connection from \"%.64s\"", address);
        close(fd);
        return;
    }
    /* connections arrive faster than idle ones can be closed */
    if (atomic_fetch_add(&tls_open, 1) >= connections_tls_max()) {
        atomic_fetch_sub(&tls_open, 1);
        log_debug("gateway.feed", "connection limit reached: refused %s", address);
        close(fd);
        return;
    }
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)); /* best effort: fails for sockets other than TCP */
    atomic_store(&metrics_only[fd], metrics);
    if (MHD_add_connection(server_tls.daemon, fd, (struct sockaddr *)&addr, len) == MHD_YES)
        return;
    atomic_fetch_sub(&tls_open, 1);
    log_warn("gateway.feed", "connection refused address=%s reason=\"%s\"", address,
             strerror(errno)); /* MHD closed it */
}

/* libmicrohttpd can panic if its thread is at work while another one calls MHD_quiesce_daemon(), so a connection makes
 * its own thread do that. A socket that the connection does not reach, such as a removed one, stays until the stop. */
static void stop_accepting(struct server *server)
{
    atomic_store(&server->must_quiesce, true);
    const int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    const bool connected = fd >= 0 && connect(fd, (struct sockaddr *)&server->address, sizeof(server->address)) == 0;
    const int64_t until_ms = time_mono_ms() + (connected ? QUIESCE_MS_MAX : 0);
    while (atomic_load(&server->quiesced_fd) < 0) {
        if (time_mono_ms() >= until_ms && atomic_exchange(&server->must_quiesce, false))
            break;
        usleep(QUIESCE_POLL_US);
    }
    if (fd >= 0)
        close(fd);
}

void http_quiesce(void)
{
    atomic_store(&draining, true);
    for (size_t i = 0; i < SERVERS; i++) {
        if (servers[i]->daemon != NULL && servers[i]->kind != PEER_STRANGER)
            stop_accepting(servers[i]);
        listener_close(&servers[i]->listener);
    }
}

void http_stop(void)
{
    handshakes_settle();
    for (size_t i = 0; i < SERVERS; i++) {
        if (servers[i]->daemon == NULL)
            continue;
        MHD_stop_daemon(servers[i]->daemon);
        servers[i]->daemon = NULL;
        const int fd = atomic_exchange(&servers[i]->quiesced_fd, -1); /* the server's thread could use it until now */
        if (fd >= 0)
            close(fd);
    }
    certificates_free();
}
