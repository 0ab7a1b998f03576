/* TLS connections that the daemon accepted and hands over: certificates of both sides, versions, the way of the descriptor, the process itself. */
#include "world.h"
#include <dlfcn.h>
#include <fcntl.h>
#include <gnutls/gnutls.h>
#include <sys/ioctl.h>
#include <sys/resource.h>
#include <sys/wait.h>

static struct identity server_id, cluster_id, client_id;
static int tcp_fd = -1, feed_listen = -1;
static pthread_mutex_t feed_lock = PTHREAD_MUTEX_INITIALIZER; /* feed_fd, last_peer: the acceptor uses them while a test runs */
static int feed_fd = -1;
static char url[64];
static pthread_t acceptor;
static atomic_bool stop;
static atomic_int handed;
static char last_peer[64];

static void pass(int socket_fd, int fd, const char *text)
{
    char control[CMSG_SPACE(sizeof(int))] = {0};
    struct iovec iov = {(void *)text, strlen(text)};
    struct msghdr msg = {.msg_iov = &iov, .msg_iovlen = 1, .msg_control = control, .msg_controllen = sizeof(control)};
    struct cmsghdr *c = CMSG_FIRSTHDR(&msg);
    c->cmsg_level = SOL_SOCKET;
    c->cmsg_type = SCM_RIGHTS;
    c->cmsg_len = CMSG_LEN(sizeof(int));
    memcpy(CMSG_DATA(c), &fd, sizeof(int));
    if (sendmsg(socket_fd, &msg, MSG_NOSIGNAL) < 0)
        perror("sendmsg");
}

/* The daemon's part: accepts on the public port and passes on. */
static void *accept_all(void *unused)
{
    while (!atomic_load(&stop)) {
        struct pollfd pfd = {tcp_fd, POLLIN, 0};
        struct sockaddr_in peer;
        socklen_t len = sizeof(peer);
        char text[96];
        if (poll(&pfd, 1, 50) != 1)
            continue;
        int fd = accept4(tcp_fd, (struct sockaddr *)&peer, &len, SOCK_CLOEXEC | SOCK_NONBLOCK);
        if (fd < 0)
            continue;
        atomic_fetch_add(&handed, 1);
        pthread_mutex_lock(&feed_lock);
        snprintf(last_peer, sizeof(last_peer), "127.0.0.1:%u", ntohs(peer.sin_port));
        snprintf(text, sizeof(text), "tcp %s", last_peer);
        pass(feed_fd, fd, text);
        pthread_mutex_unlock(&feed_lock);
        close(fd);
    }
    return NULL;
}

static void feed_open(void)
{
    struct sockaddr_un addr = {.sun_family = AF_UNIX};
    snprintf(addr.sun_path, sizeof(addr.sun_path), "%s/gateway.socket", w.dir);
    unlink(addr.sun_path);
    feed_listen = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    if (bind(feed_listen, (struct sockaddr *)&addr, sizeof(addr)) != 0 || listen(feed_listen, 4) != 0)
        perror("gateway.socket");
    struct pollfd pfd = {feed_listen, POLLIN, 0};
    if (poll(&pfd, 1, WAIT_MS_MAX) == 1)
        feed_fd = accept4(feed_listen, NULL, NULL, SOCK_CLOEXEC);
}

static char *path_of(const char *name)
{
    static char path[4][128];
    static unsigned next;
    char *p = path[next++ % 4];
    snprintf(p, 128, "%s/%s", w.dir, name);
    return p;
}

static int setup(void **state)
{
    struct error err = ERROR_INIT;
    struct sockaddr_in addr = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof(addr);
    if (world_setup(state) != 0 || identity_create("server", &server_id, &err) != STATUS_OK || identity_create("cluster", &cluster_id, &err) != STATUS_OK ||
        identity_create("client", &client_id, &err) != STATUS_OK ||
        identity_save(&server_id, path_of("server.crt"), path_of("server.key"), &err) != STATUS_OK ||
        identity_save(&client_id, path_of("client.crt"), path_of("client.key"), &err) != STATUS_OK)
        return -1;
    tcp_fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (bind(tcp_fd, (struct sockaddr *)&addr, sizeof(addr)) != 0 || listen(tcp_fd, 64) != 0 || getsockname(tcp_fd, (struct sockaddr *)&addr, &len) != 0)
        return -1;
    snprintf(url, sizeof(url), "https://127.0.0.1:%u/1.0", ntohs(addr.sin_port));
    feed_open();
    return feed_fd >= 0 && pthread_create(&acceptor, NULL, accept_all, NULL) == 0 ? 0 : -1;
}

static int teardown(void **state)
{
    atomic_store(&stop, true);
    pthread_join(acceptor, NULL);
    close(tcp_fd);
    close(feed_fd);
    close(feed_listen);
    identity_free(&server_id);
    identity_free(&cluster_id);
    identity_free(&client_id);
    return world_teardown(state);
}

/* curl's exit code; what it printed in *out. */
static int curl(const char *const *options, struct buf *out)
{
    const char *argv[24] = {"curl", "-s", "-S", "-k", "-m", "10"};
    struct process_result result = {0};
    struct error err = ERROR_INIT;
    size_t n = 6;
    while (*options != NULL)
        argv[n++] = *options++;
    argv[n++] = url;
    argv[n] = NULL;
    OK(process_run(argv, (const char *const[]){"PATH=/usr/bin:/bin", NULL}, NULL, 1 << 20, 20000, &result, &err));
    *out = result.out;
    memset(&result.out, 0, sizeof(result.out));
    int code = result.exit_code;
    process_result_free(&result);
    return code;
}

static void without_certificate(void **state)
{
    struct buf out = {0};
    assert_int_equal(curl((const char *const[]){NULL}, &out), 0);
    assert_non_null(strstr(out.data, "\"auth\":\"untrusted\""));
    buf_free(&out);
    pthread_mutex_lock(&w.lock);
    assert_string_equal(w.caller.protocol, "tls");
    assert_string_equal(w.caller.fingerprint, "");
    pthread_mutex_lock(&feed_lock);
    assert_string_equal(w.caller.address, last_peer);
    pthread_mutex_unlock(&feed_lock);
    pthread_mutex_unlock(&w.lock);
}

static void with_certificate(void **state)
{
    struct buf out = {0};
    assert_int_equal(curl((const char *const[]){"--cert", path_of("client.crt"), "--key", path_of("client.key"), NULL}, &out), 0);
    buf_free(&out);
    pthread_mutex_lock(&w.lock);
    assert_string_equal(w.caller.fingerprint, client_id.fingerprint);
    assert_string_equal(w.cert, ""); /* a kilobyte that only the next request needs */
    pthread_mutex_unlock(&w.lock);
    char *certificates = xasprintf("%s/certificates", url);
    assert_int_equal(curl((const char *const[]){"--cert", path_of("client.crt"), "--key", path_of("client.key"), "-d", "{\"type\":\"client\"}", certificates, NULL}, &out), 0);
    buf_free(&out);
    free(certificates);
    pthread_mutex_lock(&w.lock);
    char fingerprint[FINGERPRINT_SIZE] = "";
    cert_fingerprint(w.cert, fingerprint, ERROR_IGNORED);
    pthread_mutex_unlock(&w.lock);
    assert_string_equal(fingerprint, client_id.fingerprint);
}

static void old_versions_are_refused(void **state)
{
    struct buf out = {0};
    assert_int_equal(curl((const char *const[]){"--tls-max", "1.2", NULL}, &out), 35);
    buf_free(&out);
    assert_int_equal(curl((const char *const[]){"--tlsv1.3", NULL}, &out), 0);
    buf_free(&out);
}

static void s_client_input(const char *input, struct buf *out)
{
    const char *address = url + strlen("https://");
    char *host = xasprintf("%.*s", (int)strcspn(address, "/"), address);
    struct process_result result = {0};
    struct error err = ERROR_INIT;
    OK(process_run((const char *const[]){"openssl", "s_client", "-connect", host, "-showcerts", "-nameopt", "oneline", *input != '\0' ? "-ign_eof" : NULL,
                    "-cert", path_of("client.crt"), "-key", path_of("client.key"), NULL},
                   (const char *const[]){"PATH=/usr/bin:/bin", NULL}, input, 1 << 20, 20000, &result, &err));
    *out = result.out;
    memset(&result.out, 0, sizeof(result.out));
    process_result_free(&result);
    free(host);
}

static void s_client(struct buf *out)
{
    s_client_input("", out);
}

static bool holds(const struct buf *in, const char *text)
{
    return memmem(in->data, in->len, text, strlen(text)) != NULL;
}

static void websocket_over_tls(void **state)
{
    struct buf out = {0};
    s_client_input("GET /1.0/events?type=once HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
                   "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n", &out);
    assert_true(holds(&out, "101 Switching Protocols"));
    assert_true(holds(&out, "keepalive"));
    assert_true(holds(&out, "{\"type\":\"lifecycle\",\"timestamp\":\"0001-01-01T00:00:00Z\",\"metadata\":null,\"location\":\"node1\"}\x88\x02\x03\xe8"));
    buf_free(&out);
}

/* The close must be seen every time, however the two threads that end the socket interleave. */
static void websockets_over_tls_end(void **state)
{
    for (int i = 0; i < 20; i++) {
        struct buf out = {0};
        s_client_input("GET /1.0/events?type=once HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
                       "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n\x88\x82\x01\x02\x03\x04\x02\xea", &out);
        assert_true(holds(&out, "\x88\x02\x03\xe8"));
        buf_free(&out);
    }
}

static _Thread_local bool closes; /* this thread, a socket */
static atomic_bool holds_up;
static atomic_int held_up, freed;

/* These two stand before libmicrohttpd's own: one that closes a socket is held up where it has said so, and the connection's thread could free it. */
__attribute__((visibility("default"))) enum MHD_Result MHD_upgrade_action(struct MHD_UpgradeResponseHandle *handle, enum MHD_UpgradeAction action, ...)
{
    enum MHD_Result (*real)(struct MHD_UpgradeResponseHandle *, enum MHD_UpgradeAction, ...);
    void *symbol = dlsym(RTLD_NEXT, "MHD_upgrade_action");
    memcpy(&real, &symbol, sizeof(real));
    closes = atomic_load(&holds_up);
    enum MHD_Result result = real(handle, action);
    closes = false;
    return result;
}

__attribute__((visibility("default"))) void MHD_resume_connection(struct MHD_Connection *connection)
{
    enum { HELD_UP_MS = 200 };
    void (*real)(struct MHD_Connection *);
    void *symbol = dlsym(RTLD_NEXT, "MHD_resume_connection");
    memcpy(&real, &symbol, sizeof(real));
    if (closes) {
        int fd = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
        atomic_fetch_add(&held_up, 1);
        shutdown(fd, SHUT_RD); /* its thread looks at it */
        for (int i = 0; i < HELD_UP_MS; i++) {
            if (fcntl(fd, F_GETFD) < 0) {
                atomic_fetch_add(&freed, 1);
                return;
            }
            usleep(1000);
        }
    }
    real(connection);
}

static void closing_keeps_the_connection(void **state)
{
    struct buf out = {0};
    atomic_store(&holds_up, true);
    s_client_input("GET /1.0/events?type=once HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
                   "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n\x88\x82\x01\x02\x03\x04\x02\xea", &out);
    atomic_store(&holds_up, false);
    buf_free(&out);
    assert_int_equal(atomic_load(&held_up), MHD_VERSION < 0x01000000); /* 1.0 marks and resumes in one step */
    assert_int_equal(atomic_load(&freed), 0);
}

static void bodies_over_tls(void **state)
{
    enum { SIZE = 12 << 20 };
    struct error err = ERROR_INIT;
    struct buf file = {0}, out = {0};
    char whole[32], *data = buf_grow(&file, SIZE);
    for (size_t i = 0; i < SIZE; i++)
        data[i] = (char)('a' + i % 26);
    OK(file_write_atomic(path_of("body"), file.data, file.len, 0600, &err));
    buf_free(&file);
    snprintf(whole, sizeof(whole), "%.*s", (int)sizeof(whole) - 1, url);
    snprintf(url, sizeof(url), "%s/images", whole);
    char *upload = xasprintf("@%s", path_of("body"));
    assert_int_equal(curl((const char *const[]){"-X", "POST", "-H", "Content-Type: application/octet-stream", "-H", "Transfer-Encoding: chunked",
                                            "--cert", path_of("client.crt"), "--key", path_of("client.key"), "--data-binary", upload, NULL}, &out), 0);
    if (!holds(&out, "\"operation\":\"/1.0/operations/up\""))
        fail_msg("%s", out.data);
    assert_int_equal(atomic_load(&w.uploaded), SIZE);
    free(upload);
    buf_free(&out);
    snprintf(url, sizeof(url), "%s/images/one/export", whole);
    assert_int_equal(curl((const char *const[]){"-o", path_of("export"), NULL}, &out), 0);
    struct stat st;
    assert_int_equal(stat(path_of("export"), &st), 0);
    assert_int_equal(st.st_size, EXPORT_BIG);
    buf_free(&out);
    snprintf(url, sizeof(url), "%s", whole);
}

/* Requests a profile whose name has this length and checks the response. Returns the length of its first record. */
static size_t first_record_of_profile(gnutls_session_t session, size_t name_length, size_t *response_length)
{
    struct buf name = {0}, in = {0};
    char record[16 << 10];
    size_t first = 0;
    for (size_t i = 0; i < name_length; i++)
        buf_add(&name, &"abcdefghijklmnopqrstuvwxyz"[i % 26], 1);
    char *request = xasprintf("GET /1.0/profiles/%s HTTP/1.1\r\nHost: x\r\n\r\n", name.data);
    for (const char *rest = request; *rest != '\0';) { /* gnutls_record_send() is the gateway's in this process */
        ssize_t sent = gnutls_record_send2(session, rest, strlen(rest), 0, 0);
        assert_true(sent > 0);
        rest += sent;
    }
    while (in.len < 2 || memcmp(in.data + in.len - 2, "}\n", 2) != 0) {
        ssize_t got = gnutls_record_recv(session, record, sizeof(record));
        assert_true(got > 0);
        first = first > 0 ? first : (size_t)got;
        buf_add(&in, record, (size_t)got);
    }
    const char *length = strstr(in.data, "Content-Length: "), *body = strstr(in.data, "\r\n\r\n{");
    if (!str_prefix(in.data, "HTTP/1.1 200 OK\r\n") || length == NULL || body == NULL)
        fail_msg("name of %zu bytes: %.400s", name_length, in.data);
    assert_int_equal(strtol(length + strlen("Content-Length: "), NULL, 10), strlen(body + 4));
    assert_non_null(strstr(body, name.data));
    *response_length = in.len;
    free(request);
    buf_free(&name);
    buf_free(&in);
    return first;
}

struct narrow_client {
    gnutls_session_t session;
    gnutls_certificate_credentials_t credentials;
    int fd;
};

static void tcp_pair(int pair[2])
{
    struct sockaddr_in addr = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    const int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&addr, sizeof addr), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&addr, &(socklen_t){sizeof addr}), 0);
    pair[0] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(setsockopt(pair[0], SOL_SOCKET, SO_RCVBUF, &(int){1}, sizeof(int)), 0);
    assert_int_equal(connect(pair[0], (struct sockaddr *)&addr, sizeof addr), 0);
    pair[1] = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
    close(listener);
}

/* The gateway's socket takes less than a long record, so the gateway has to retry those. */
static struct narrow_client narrow_connect(size_t record_size)
{
    struct narrow_client client;
    int pair[2];
    tcp_pair(pair);
    assert_int_equal(setsockopt(pair[1], SOL_SOCKET, SO_SNDBUF, &(int){1}, sizeof(int)), 0);
    assert_int_equal(fcntl(pair[1], F_SETFL, O_NONBLOCK), 0);
    pthread_mutex_lock(&feed_lock);
    pass(feed_fd, pair[1], "tcp 127.0.0.1:1");
    pthread_mutex_unlock(&feed_lock);
    close(pair[1]);
    client.fd = pair[0];
    assert_int_equal(gnutls_init(&client.session, GNUTLS_CLIENT | GNUTLS_NO_TICKETS), 0);
    assert_int_equal(gnutls_certificate_allocate_credentials(&client.credentials), 0);
    assert_int_equal(gnutls_certificate_set_x509_key_file(client.credentials, path_of("client.crt"),
                                                          path_of("client.key"), GNUTLS_X509_FMT_PEM), 0);
    assert_int_equal(gnutls_credentials_set(client.session, GNUTLS_CRD_CERTIFICATE, client.credentials), 0);
    assert_int_equal(gnutls_set_default_priority(client.session), 0);
    assert_int_equal(gnutls_record_set_max_size(client.session, record_size), 0);
    gnutls_transport_set_int(client.session, client.fd);
    assert_int_equal(gnutls_handshake(client.session), 0);
    return client;
}

static void narrow_close(const struct narrow_client *client)
{
    gnutls_deinit(client->session);
    gnutls_certificate_free_credentials(client->credentials);
    close(client->fd);
}

static void header_and_body_share_a_record(void **state)
{
    static const size_t record_sizes[] = {16 << 10, 512}, name_lengths[] = {1, 9000, 17000, 2};
    for (size_t i = 0; i < sizeof(record_sizes) / sizeof(*record_sizes); i++) {
        const struct narrow_client client = narrow_connect(record_sizes[i]);
        for (size_t k = 0; k < sizeof(name_lengths) / sizeof(*name_lengths); k++) {
            size_t length, first = first_record_of_profile(client.session, name_lengths[k], &length);
            assert_int_equal(first, length < record_sizes[i] ? length : record_sizes[i]);
        }
        narrow_close(&client);
    }
}

/* A short record has to wait for the reader, and more data arrives behind it. */
static void websocket_outlasts_a_slow_reader(void **state)
{
    enum { HEAD = 8, PAYLOAD = 12000, MESSAGES = 8, ROUNDS = 3 };
    static const char request[] = "GET /1.0/operations/x/websocket?secret=s3cret HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n"
                                  "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    const struct narrow_client client = narrow_connect(16 << 10);
    uint8_t message[HEAD + PAYLOAD] = {0x82, 0x80 | 126, PAYLOAD >> 8, PAYLOAD & 0xff}, record[16 << 10];
    memset(message + HEAD, '#', PAYLOAD);
    gnutls_record_set_timeout(client.session, WAIT_MS_MAX);
    assert_int_equal(gnutls_record_send2(client.session, request, strlen(request), 0, 0), strlen(request));
    assert_true(gnutls_record_recv(client.session, record, sizeof record) > 0);
    for (int round = 0; round < ROUNDS; round++) {
        for (int i = 0, waiting = 0; i < MESSAGES; i++) {
            assert_int_equal(gnutls_record_send2(client.session, message, sizeof message, 0, 0), sizeof message);
            WAIT_FOR(ioctl(client.fd, FIONREAD, &waiting) == 0 && waiting > 100);
        }
        for (int missing = MESSAGES * PAYLOAD; missing > 0;) {
            const ssize_t got = gnutls_record_recv(client.session, record, sizeof record);
            assert_true(got > 0);
            for (ssize_t i = 0; i < got; i++)
                missing -= record[i] == '#';
        }
    }
    narrow_close(&client);
}

static void asks_without_authorities(void **state)
{
    struct buf out = {0};
    s_client(&out);
    assert_non_null(strstr(out.data, "No client certificate CA names sent"));
    assert_non_null(strstr(out.data, "Requested Signature Algorithms")); /* it did ask */
    buf_free(&out);
}

static void certificate_is_looked_at_again(void **state)
{
    struct error err = ERROR_INIT;
    struct buf out = {0};
    s_client(&out);
    assert_non_null(strstr(out.data, "CN = server"));
    buf_free(&out);
    OK(identity_save(&cluster_id, path_of("cluster.crt"), path_of("cluster.key"), &err));
    s_client(&out);
    assert_non_null(strstr(out.data, "CN = cluster"));
    buf_free(&out);
    unlink(path_of("cluster.crt"));
    s_client(&out);
    assert_non_null(strstr(out.data, "CN = server"));
    buf_free(&out);
}

static void feed_is_found_again(void **state)
{
    struct buf out = {0};
    pthread_mutex_lock(&feed_lock);
    close(feed_fd);
    close(feed_listen);
    feed_fd = -1;
    feed_open();
    bool found = feed_fd >= 0;
    pthread_mutex_unlock(&feed_lock);
    assert_true(found);
    assert_int_equal(curl((const char *const[]){NULL}, &out), 0);
    buf_free(&out);
    /* packets that make no sense do no harm */
    int pair[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair), 0);
    pthread_mutex_lock(&feed_lock);
    pass(feed_fd, pair[0], "tcp nonsense");
    pass(feed_fd, pair[0], "what?");
    pthread_mutex_unlock(&feed_lock);
    close(pair[0]);
    char byte;
    struct pollfd pfd = {pair[1], POLLIN, 0};
    assert_int_equal(poll(&pfd, 1, WAIT_MS_MAX), 1);
    assert_int_equal(read(pair[1], &byte, 1), 0); /* both were closed */
    close(pair[1]);
    assert_int_equal(curl((const char *const[]){NULL}, &out), 0);
    buf_free(&out);
}

static void plain_http_is_refused(void **state)
{
    struct buf in = {0};
    struct sockaddr_in addr;
    socklen_t len = sizeof(addr);
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    getsockname(tcp_fd, (struct sockaddr *)&addr, &len);
    assert_int_equal(connect(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    client_puts(fd, "GET /1.0 HTTP/1.1\r\nHost: x\r\n\r\n");
    while (client_more(fd, &in))
        ;
    assert_true(in.len == 0 || strncmp(in.data, "HTTP/1.1 200", 12) != 0);
    buf_free(&in);
    close(fd);
}

/* Strangers that connect and say nothing, or half a greeting, do not keep a client out. */
static void silent_strangers_make_room(void **state)
{
    enum { SILENT = GATEWAY_STRANGERS_OF_SOURCE_MAX + 100 };
    static const uint8_t half_hello[] = {22, 3, 1, 2, 0, 1, 0};
    int fds[SILENT];
    struct buf out = {0};
    struct sockaddr_in addr;
    socklen_t len = sizeof(addr);
    assert_int_equal(getsockname(tcp_fd, (struct sockaddr *)&addr, &len), 0);
    int before = atomic_load(&handed);
    for (int i = 0; i < SILENT; i++) {
        fds[i] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
        assert_int_equal(connect(fds[i], (struct sockaddr *)&addr, sizeof(addr)), 0);
        if (i % 2 == 0)
            client_write(fds[i], half_hello, sizeof(half_hello));
    }
    WAIT_FOR(atomic_load(&handed) == before + SILENT);
    assert_int_equal(curl((const char *const[]){NULL}, &out), 0);
    buf_free(&out);
    struct pollfd first = {fds[0], POLLIN, 0}, last = {fds[SILENT - 1], POLLIN, 0};
    assert_int_equal(poll(&first, 1, WAIT_MS_MAX), 1); /* the oldest were closed */
    assert_int_equal(poll(&last, 1, 0), 0);
    for (int i = 0; i < SILENT; i++)
        close(fds[i]);
}

static void *greet(void *unused)
{
    struct buf out = {0};
    intptr_t code = curl((const char *const[]){NULL}, &out);
    buf_free(&out);
    return (void *)code;
}

/* While the server's thread is held up, in reading its certificate here, more connections come than may be open. They must not stop it for good. */
static void more_connections_than_there_may_be(void **state)
{
    enum { MANY = GATEWAY_KNOWN_MAX + GATEWAY_STRANGERS_MAX + GATEWAY_CONNECTIONS_SPARE + 300 };
    static int fds[MANY];
    struct error err = ERROR_INIT;
    pthread_t greeter;
    void *code = NULL;
    OK(identity_save(&cluster_id, path_of("cluster.crt"), path_of("cluster.key"), &err));
    unlink(path_of("cluster.crt"));
    assert_int_equal(mkfifo(path_of("cluster.crt"), 0600), 0);
    assert_int_equal(pthread_create(&greeter, NULL, greet, NULL), 0);
    int writer = open(path_of("cluster.crt"), O_WRONLY | O_CLOEXEC); /* returns when the thread reads */
    assert_true(writer >= 0);
    unlink(path_of("cluster.crt"));
    for (int i = 0; i < MANY; i++) {
        int pair[2];
        assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair), 0);
        pthread_mutex_lock(&feed_lock);
        pass(feed_fd, pair[0], "tcp 127.0.0.2:1");
        pthread_mutex_unlock(&feed_lock);
        close(pair[0]);
        fds[i] = pair[1];
    }
    struct pollfd last = {fds[MANY - 1], POLLIN, 0};
    assert_int_equal(poll(&last, 1, WAIT_MS_MAX), 1); /* all were taken, the last ones closed */
    close(writer);
    pthread_join(greeter, &code);
    assert_int_equal((intptr_t)code, 0);
    WAIT_FOR(greet(NULL) == NULL); /* connections are refused until the surplus has been closed */
    for (int i = 0; i < MANY; i++)
        close(fds[i]);
}

static bool reads; /* else the client has got nothing yet */

static ssize_t read_when_told(gnutls_transport_ptr_t ptr, void *data, size_t size)
{
    if (reads)
        return recv((int)(intptr_t)ptr, data, size, 0);
    errno = EAGAIN;
    return -1;
}

/* A client that stops in the middle of its handshake costs nothing. */
static void unfinished_handshake_sleeps(void **state)
{
    enum { WATCHED_MS = 500, CPU_MS_MAX = 20 };
    struct sockaddr_in addr = {0};
    socklen_t len = sizeof(addr);
    struct timespec before, after;
    uint8_t hello[1024];
    gnutls_session_t session;
    gnutls_certificate_credentials_t credentials;
    assert_int_equal(getsockname(tcp_fd, (struct sockaddr *)&addr, &len), 0);
    int before_count = atomic_load(&handed), fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(connect(fd, (struct sockaddr *)&addr, len), 0);
    assert_int_equal(fcntl(fd, F_SETFL, O_NONBLOCK), 0);
    assert_int_equal(gnutls_init(&session, GNUTLS_CLIENT | GNUTLS_NONBLOCK), 0);
    assert_int_equal(gnutls_certificate_allocate_credentials(&credentials), 0);
    assert_int_equal(gnutls_credentials_set(session, GNUTLS_CRD_CERTIFICATE, credentials), 0);
    assert_int_equal(gnutls_set_default_priority(session), 0);
    gnutls_transport_set_int(session, fd);
    gnutls_transport_set_pull_function(session, read_when_told);
    assert_int_equal(gnutls_handshake(session), GNUTLS_E_AGAIN); /* sends its first message */
    WAIT_FOR(atomic_load(&handed) > before_count);
    WAIT_FOR(recv(fd, hello, sizeof(hello), MSG_PEEK) > 0); /* the answer is there: now it is our turn */
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &before);
    usleep(WATCHED_MS * 1000);
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &after);
    assert_in_range((after.tv_sec - before.tv_sec) * 1000 + (after.tv_nsec - before.tv_nsec) / 1000000, 0, CPU_MS_MAX);
    int rc;
    reads = true;
    while ((rc = gnutls_handshake(session)) == GNUTLS_E_AGAIN)
        usleep(1000);
    assert_int_equal(rc, 0); /* and it may go on */
    gnutls_deinit(session);
    gnutls_certificate_free_credentials(credentials);
    close(fd);
}

int main(void)
{
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) { /* as the gateway's process does */
        files.rlim_cur = files.rlim_max;
        setrlimit(RLIMIT_NOFILE, &files);
    }
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(without_certificate),
        cmocka_unit_test(with_certificate),
        cmocka_unit_test(old_versions_are_refused),
        cmocka_unit_test(asks_without_authorities),
        cmocka_unit_test(certificate_is_looked_at_again),
        cmocka_unit_test(websocket_over_tls),
        cmocka_unit_test(websockets_over_tls_end),
        cmocka_unit_test(closing_keeps_the_connection),
        cmocka_unit_test(bodies_over_tls),
        cmocka_unit_test(header_and_body_share_a_record),
        cmocka_unit_test(websocket_outlasts_a_slow_reader),
        cmocka_unit_test(silent_strangers_make_room),
        cmocka_unit_test(more_connections_than_there_may_be),
        cmocka_unit_test(feed_is_found_again),
        cmocka_unit_test(plain_http_is_refused),
        cmocka_unit_test(unfinished_handshake_sleeps),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
