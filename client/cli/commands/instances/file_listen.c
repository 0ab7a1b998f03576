/* covey file mount without a target path: an SSH server (libssh) that offers only the SFTP subsystem, for machines
 * without sshfs. Its host key and password are new for every run.
 *
 * Each connection has a thread, which is the only user of its libssh session. It moves data between the SSH channel
 * and a socket pair. A second thread connects the other end of that pair to the server. */
#include "client/cli/commands/instances/file_mount.h"
#include "proto/core/secret.h"

#include <errno.h>
#include <libssh/callbacks.h>
#include <libssh/libssh.h>
#include <libssh/server.h>
#include <netdb.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    CONNECTIONS_MAX = 64,
    LOGIN_TIMEOUT_S = 120, /* until the SFTP subsystem is started; a person may have to type the password */
    PASSWORD_TRIES_MAX = 6,
    USER_RANDOM_BYTES = 4,
    PASSWORD_RANDOM_BYTES = 12,
    ACCEPT_PAUSE_US = 100 * 1000, /* after a failure, such as a lack of descriptors */
    POLL_MS = 1000,
    PIECE_BYTES = 64 << 10,
};

struct ssh_listener {
    const struct sftp_target *target;
    const char *user; /* NULL: no authentication */
    char password[2 * PASSWORD_RANDOM_BYTES + 1];
    atomic_int connections;
};

struct ssh_connection {
    struct ssh_listener *listener;
    char *peer;
    ssh_session session;
    ssh_channel channel;
    struct ssh_server_callbacks_struct server_callbacks;
    struct ssh_channel_callbacks_struct channel_callbacks;
    bool authenticated;
    int failed_logins;
    struct covey_stream *stream; /* set once the client has asked for SFTP */
    int sockets[2];              /* the ends for the channel and for the server */
};

static int on_no_password(ssh_session session, const char *user, void *ud)
{
    struct ssh_connection *connection = ud;
    connection->authenticated |= connection->listener->user == NULL;
    return connection->listener->user == NULL ? SSH_AUTH_SUCCESS : SSH_AUTH_DENIED;
}

static int on_password(ssh_session session, const char *user, const char *password, void *ud)
{
    struct ssh_connection *connection = ud;
    const struct ssh_listener *listener = connection->listener;
    if (listener->user != NULL && (!str_eq(user, listener->user) || !secret_equal(listener->password, password))) {
        connection->failed_logins++;
        return SSH_AUTH_DENIED;
    }
    connection->authenticated = true;
    return SSH_AUTH_SUCCESS;
}

/* Returns 0 to accept the request. */
static int on_subsystem(ssh_session session, ssh_channel channel, const char *subsystem, void *ud)
{
    struct ssh_connection *connection = ud;
    struct error err = ERROR_INIT;
    if (!str_eq(subsystem, "sftp") || connection->stream != NULL) {
        return 1;
    }
    if (sftp_stream_open(connection->listener->target, &connection->stream, &err) != STATUS_OK) {
        fprintf(stderr, "Failed to open the files for client %s: %s\n", connection->peer, err.text);
        return 1;
    }
    return 0;
}

/* A connection has one channel. */
static ssh_channel on_channel_open(ssh_session session, void *ud)
{
    struct ssh_connection *connection = ud;
    if (!connection->authenticated || connection->channel != NULL) {
        return NULL;
    }
    connection->channel = ssh_channel_new(session);
    connection->channel_callbacks = (struct ssh_channel_callbacks_struct){
        .userdata = connection, .channel_subsystem_request_function = on_subsystem};
    ssh_callbacks_init(&connection->channel_callbacks);
    if (connection->channel != NULL) {
        ssh_set_channel_callbacks(connection->channel, &connection->channel_callbacks);
    }
    return connection->channel;
}

/* Returns true once the client has logged in and asked for SFTP. */
static bool accept_login(struct ssh_connection *connection)
{
    const int64_t deadline = time_mono_ms() + (int64_t)LOGIN_TIMEOUT_S * 1000;
    const long timeout = LOGIN_TIMEOUT_S;
    connection->server_callbacks =
        (struct ssh_server_callbacks_struct){.userdata = connection,
                                             .auth_none_function = on_no_password,
                                             .auth_password_function = on_password,
                                             .channel_open_request_session_function = on_channel_open};
    ssh_callbacks_init(&connection->server_callbacks);
    ssh_set_server_callbacks(connection->session, &connection->server_callbacks);
    ssh_set_auth_methods(connection->session, SSH_AUTH_METHOD_PASSWORD);
    ssh_options_set(connection->session, SSH_OPTIONS_TIMEOUT, &timeout);
    if (ssh_handle_key_exchange(connection->session) != SSH_OK) {
        return false;
    }
    ssh_event event = ssh_event_new();
    if (event == NULL || ssh_event_add_session(event, connection->session) != SSH_OK) {
        core_oom();
    }
    while (connection->stream == NULL && connection->failed_logins < PASSWORD_TRIES_MAX && time_mono_ms() < deadline &&
           ssh_is_connected(connection->session) && ssh_event_dopoll(event, POLL_MS) != SSH_ERROR) {
    }
    ssh_event_remove_session(event, connection->session);
    ssh_event_free(event);
    return connection->stream != NULL;
}

static void *forward_to_server(void *ud)
{
    const struct ssh_connection *connection = ud;
    struct error err = ERROR_INIT;
    if (sftp_stream_forward(connection->stream, connection->sockets[1], &err) != STATUS_OK) {
        fprintf(stderr, "Instance disconnected for client %s: %s\n", connection->peer, err.text);
    }
    return NULL;
}

/* Moves data both ways until one side ends. Requests are written without blocking, because the server stops reading
 * while its responses are not read. */
static void forward_channel(struct ssh_connection *connection, char *requests, char *responses)
{
    const int socket = connection->sockets[0];
    for (int pending = 0, sent = 0;;) {
        if (sent == pending) {
            sent = 0;
            pending = ssh_channel_read_nonblocking(connection->channel, requests, PIECE_BYTES, 0);
        }
        if (pending < 0 || (pending == 0 && ssh_channel_is_eof(connection->channel)) ||
            !ssh_channel_is_open(connection->channel) || !ssh_is_connected(connection->session)) {
            return;
        }
        struct pollfd fds[] = {{socket, (short)(pending > 0 ? POLLIN | POLLOUT : POLLIN), 0},
                               {pending > 0 ? -1 : ssh_get_fd(connection->session), POLLIN, 0}};
        if (poll(fds, 2, POLL_MS) < 0 && errno != EINTR) {
            return;
        }
        if ((fds[0].revents & POLLOUT) != 0) {
            const ssize_t n = send(socket, requests + sent, (size_t)(pending - sent), MSG_DONTWAIT | MSG_NOSIGNAL);
            sent += n > 0 ? (int)n : 0;
        }
        if ((fds[0].revents & ~POLLOUT) != 0) {
            const ssize_t n = read(socket, responses, PIECE_BYTES);
            if (n <= 0 || ssh_channel_write(connection->channel, responses, (uint32_t)n) != n) {
                return;
            }
        }
    }
}

static void serve_files(struct ssh_connection *connection)
{
    pthread_t thread;
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, connection->sockets) < 0) {
        fprintf(stderr, "Failed to create a socket for client %s: %m\n", connection->peer);
        return;
    }
    if (pthread_create(&thread, NULL, forward_to_server, connection) == 0) {
        char *buffers = xmalloc((size_t)2 * PIECE_BYTES);
        forward_channel(connection, buffers, buffers + PIECE_BYTES);
        free(buffers);
        shutdown(connection->sockets[0], SHUT_RDWR);
        pthread_join(thread, NULL);
    }
    close(connection->sockets[0]);
    close(connection->sockets[1]);
    /* Wait for the client to close the channel too. It would report a disconnection before that as an error. */
    ssh_channel_request_send_exit_status(connection->channel, 0);
    ssh_channel_close(connection->channel);
    struct pollfd closing = {ssh_get_fd(connection->session), POLLRDHUP, 0};
    (void)poll(&closing, 1, POLL_MS);
}

static void connection_free(struct ssh_connection *connection)
{
    covey_stream_free(connection->stream);
    ssh_disconnect(connection->session);
    ssh_free(connection->session); /* also frees the channel */
    atomic_fetch_sub(&connection->listener->connections, 1);
    free(connection->peer);
    free(connection);
}

static void *serve_connection(void *ud)
{
    struct ssh_connection *connection = ud;
    printf("SSH client connected \"%s\"\n", connection->peer);
    if (accept_login(connection)) {
        serve_files(connection);
    }
    printf("SSH client disconnected \"%s\"\n", connection->peer);
    connection_free(connection);
    return NULL;
}

/* Returns the local or the peer's address of a socket as "host:port". The caller frees it. */
static char *socket_address(int fd, bool peer)
{
    struct sockaddr_storage address = {0};
    socklen_t size = sizeof address;
    char host[NI_MAXHOST] = "", port[NI_MAXSERV] = "";
    if ((peer ? getpeername(fd, (struct sockaddr *)&address, &size)
              : getsockname(fd, (struct sockaddr *)&address, &size)) == 0) {
        (void)getnameinfo((struct sockaddr *)&address, size, host, sizeof host, port, sizeof port,
                          NI_NUMERICHOST | NI_NUMERICSERV);
    }
    return address.ss_family == AF_INET6 ? xasprintf("[%s]:%s", host, port) : xasprintf("%s:%s", host, port);
}

/* Takes `fd`. */
static void start_connection(struct ssh_listener *listener, ssh_bind server, int fd)
{
    if (atomic_load(&listener->connections) >= CONNECTIONS_MAX) {
        fprintf(stderr, "Refused an SSH client: the limit is %d connections\n", CONNECTIONS_MAX);
        close(fd);
        return;
    }
    struct ssh_connection *connection = xcalloc(1, sizeof *connection);
    pthread_t thread;
    *connection = (struct ssh_connection){.listener = listener, .peer = socket_address(fd, true), .session = ssh_new()};
    if (connection->session == NULL) {
        core_oom();
    }
    atomic_fetch_add(&listener->connections, 1);
    if (ssh_bind_accept_fd(server, connection->session, fd) != SSH_OK ||
        pthread_create(&thread, NULL, serve_connection, connection) != 0) {
        fprintf(stderr, "Failed to serve the SSH client %s\n", connection->peer);
        connection_free(connection);
        return;
    }
    pthread_detach(thread);
}

/* Listens on "host:port", "[host]:port" or ":port". Returns the socket, or -1. */
static int open_listening_socket(const char *address, struct error *err)
{
    const char *colon = strrchr(address, ':');
    int64_t port = 0;
    if (colon == NULL || parse_i64(colon + 1, 0, UINT16_MAX, &port) != 0) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid --listen \"%s\": it must be ADDRESS:PORT", address);
        return -1;
    }
    const int bracket = address[0] == '[' && colon[-1] == ']', on = 1;
    char *host = xasprintf("%.*s", (int)(colon - address) - 2 * bracket, address + bracket);
    const struct addrinfo hints = {.ai_flags = AI_PASSIVE | AI_NUMERICSERV, .ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    const int failure = getaddrinfo(*host != '\0' ? host : NULL, colon + 1, &hints, &found);
    free(host);
    if (failure != 0) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid --listen \"%s\": %s", address, gai_strerror(failure));
        return -1;
    }
    int fd = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) < 0 ||
        bind(fd, found->ai_addr, found->ai_addrlen) < 0 || listen(fd, CONNECTIONS_MAX) < 0) {
        error_errno(err, errno, "Failed to listen on %s", address);
        if (fd >= 0) {
            close(fd);
        }
        fd = -1;
    }
    freeaddrinfo(found);
    return fd;
}

/* Returns a server with a new host key, or NULL. It ignores the host's libssh configuration. */
static ssh_bind create_server(struct error *err)
{
    const bool read_configuration = false;
    ssh_key key = NULL;
    ssh_bind server = ssh_bind_new();
    if (server == NULL ||
        ssh_bind_options_set(server, SSH_BIND_OPTIONS_PROCESS_CONFIG, &read_configuration) != SSH_OK ||
        ssh_pki_generate(SSH_KEYTYPE_ED25519, 0, &key) != SSH_OK ||
        ssh_bind_options_set(server, SSH_BIND_OPTIONS_IMPORT_KEY, key) != SSH_OK) {
        ssh_key_free(key);
        ssh_bind_free(server);
        error_set(err, STATUS_INTERNAL, "Failed to create an SSH host key");
        return NULL;
    }
    return server;
}

int sftp_listen(struct cli *cli, const struct sftp_target *target, struct error *err)
{
    struct ssh_listener listener = {.target = target};
    char random_user[2 * USER_RANDOM_BYTES + 1];
    const int fd =
        open_listening_socket(cli_flag(cli, "listen") != NULL ? cli_flag(cli, "listen") : "127.0.0.1:0", err);
    if (fd < 0) {
        return (int)err->code;
    }
    ssh_bind server = create_server(err);
    if (server == NULL) {
        close(fd);
        return (int)err->code;
    }
    random_hex(random_user, USER_RANDOM_BYTES);
    random_hex(listener.password, PASSWORD_RANDOM_BYTES);
    char *address = socket_address(fd, false);
    setvbuf(stdout, NULL, _IOLBF, 0); /* scripts read the address and the password while the server runs */
    printf("SSH SFTP listening on %s\n", address);
    free(address);
    if (cli_switch(cli, "no-auth")) {
        printf("Login without username and password\n");
    } else {
        listener.user = str_empty(cli_flag(cli, "auth-user")) ? random_user : cli_flag(cli, "auth-user");
        printf("Login with username \"%s\" and password \"%s\"\n", listener.user, listener.password);
    }
    for (;;) { /* until a signal ends the program */
        const int client = accept4(fd, NULL, NULL, SOCK_CLOEXEC);
        if (client >= 0) {
            start_connection(&listener, server, client);
        } else {
            usleep(ACCEPT_PAUSE_US);
        }
    }
}
