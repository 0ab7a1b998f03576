/* gRPC load generator for tests/bench/run. Repeats one unary call with N calls outstanding in total, over one TLS
 * connection per member. One thread with epoll, nghttp2 and OpenSSL keeps the client's cost low; requests that are due
 * together share a TLS record.
 *
 * covey-bench-grpc --address H:P[,H:P…] --cert BASE --server-cert FILE --call covey.v1.Profiles/UpdateProfile
 * --json TEXT [--connections N] [--seconds S]
 *
 * The call etcdserverpb.KV/Put writes TEXT to an etcd key. BASE.crt and BASE.key are the client's certificate, and FILE
 * is the members' pinned one. Each `%N` in TEXT becomes the call's number with NUMBER_DIGITS digits, so the message is
 * encoded only once. Prints one line of JSON, like covey-bench. An error status or a broken connection ends the run. */
#include "google/protobuf/any.pb-c.h"
#include "load.h"
#include "proto/rpc/codec.h"

#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <getopt.h>
#include <nghttp2/nghttp2.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <signal.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/epoll.h>

enum {
    NUMBER_DIGITS = 10,
    NUMBERS_MAX = 16, /* places of %N */
    PREFIX_BYTES = 5, /* before a message: not compressed, length */
    TEXT_BYTES = 256, /* of an error */
    FRAME_BYTES_MAX = 9 + (16 << 10),
    OUTPUT_BYTES = 64 << 10, /* gathered for one write */
    INPUT_BYTES = 16 << 10,  /* a TLS record */
    STATUS_MISSING = -1,
};

/* Placeholder for a call's number in the message; DEL does not occur in ordinary text. */
static const char number_mark[NUMBER_DIGITS + 1] = "\x7f\x7f\x7f\x7f\x7f\x7f\x7f\x7f\x7f\x7f";

struct connection {
    char *address;
    SSL *ssl;
    nghttp2_session *session;
    uint32_t events; /* what epoll waits for */
    size_t output_bytes, sent_bytes;
    uint8_t output[OUTPUT_BYTES];
};

struct call {
    struct connection *connection;
    int64_t started_ns;
    int status; /* of gRPC */
    char text[TEXT_BYTES];
    size_t sent_bytes;
    uint8_t *message; /* own copy of bench.message */
};

static struct {
    const char *path;
    uint8_t *message; /* with its prefix */
    size_t message_bytes;
    size_t numbers[NUMBERS_MAX]; /* where the marks are */
    size_t number_count;
    int64_t number, end_ns;
    int outstanding, epoll_fd;
} bench;

/* TEXT with a mark for every %N. */
static char *mark_numbers(const char *text, size_t *count)
{
    struct buf out = {0};
    *count = 0;
    for (const char *at = text, *next; *at; at = next) {
        next = strstr(at, "%N");
        if (!next) {
            buf_puts(&out, at);
            break;
        }
        buf_add(&out, at, (size_t)(next - at));
        buf_puts(&out, number_mark);
        next += strlen("%N");
        ++*count;
    }
    return buf_take(&out);
}

/* The wire form of a request, with its prefix, and the marks in it. */
static void make_message(const ProtobufCMessage *request, size_t marks)
{
    size_t bytes = protobuf_c_message_get_packed_size(request);
    bench.message_bytes = PREFIX_BYTES + bytes;
    bench.message = xcalloc(1, bench.message_bytes);
    for (int i = 1; i < PREFIX_BYTES; i++)
        bench.message[i] = (uint8_t)(bytes >> (8 * (PREFIX_BYTES - 1 - i)));
    protobuf_c_message_pack(request, bench.message + PREFIX_BYTES);
    const uint8_t *end = bench.message + bench.message_bytes;
    for (const uint8_t *at = bench.message; (at = memmem(at, (size_t)(end - at), number_mark, NUMBER_DIGITS));) {
        if (bench.number_count == NUMBERS_MAX)
            errx(2, "--json: more than %d numbers", NUMBERS_MAX);
        bench.numbers[bench.number_count++] = (size_t)(at - bench.message);
        at += NUMBER_DIGITS;
    }
    if (bench.number_count != marks)
        errx(2, "--json: %%N can only stand in strings of fields that the method has");
}

static void make_request(const char *call, const char *json)
{
    size_t marks;
    char *text = mark_numbers(json, &marks);
    if (!strcmp(call, "etcdserverpb.KV/Put")) {
        /* Its request has the wire form of an Any: key = 1, value = 2. */
        Google__Protobuf__Any put = GOOGLE__PROTOBUF__ANY__INIT;
        put.type_url = "bench";
        put.value = (ProtobufCBinaryData){strlen(text), (uint8_t *)text};
        make_message(&put.base, marks);
    } else {
        struct arena arena;
        struct error err = ERROR_INIT;
        registry_init();
        arena_init(&arena);
        const struct method *method = registry_method_by_path(bench.path);
        if (!method)
            errx(2, "unknown method %s", call);
        json_t *object = json_loads(text, 0, NULL);
        ProtobufCMessage *request = object ? codec_from_json(method->input, object, &arena, &err) : NULL;
        if (!request)
            errx(2, "bad --json: %s", object ? err.text : "no JSON object");
        make_message(request, marks);
        json_decref(object);
        arena_clear(&arena);
    }
    free(text);
}

static ssize_t read_message(nghttp2_session *session, int32_t stream, uint8_t *to, size_t room, uint32_t *flags,
                            nghttp2_data_source *source, void *connection)
{
    struct call *call = source->ptr;
    size_t left = bench.message_bytes - call->sent_bytes, bytes = left < room ? left : room;
    memcpy(to, call->message + call->sent_bytes, bytes);
    call->sent_bytes += bytes;
    if (bytes == left)
        *flags |= NGHTTP2_DATA_FLAG_EOF;
    return (ssize_t)bytes;
}

#define HEADER(name, value)                                                                                            \
    {                                                                                                                  \
        (uint8_t *)(name), (uint8_t *)(value), strlen(name), strlen(value),                                            \
            NGHTTP2_NV_FLAG_NO_COPY_NAME | NGHTTP2_NV_FLAG_NO_COPY_VALUE                                               \
    }

static void begin_call(struct call *call)
{
    char digits[NUMBER_DIGITS + 1];
    snprintf(digits, sizeof digits, "%0*lld", NUMBER_DIGITS, (long long)bench.number++);
    for (size_t i = 0; i < bench.number_count; i++)
        memcpy(call->message + bench.numbers[i], digits, NUMBER_DIGITS);
    call->sent_bytes = 0;
    call->status = STATUS_MISSING;
    call->text[0] = 0;
    call->started_ns = load_now_ns();
    const nghttp2_nv headers[] = {
        HEADER(":method", "POST"),     HEADER(":scheme", "https"),
        HEADER(":path", bench.path),   HEADER(":authority", call->connection->address),
        HEADER("te", "trailers"),      HEADER("content-type", "application/grpc"),
        HEADER("grpc-timeout", "10S"),
    };
    nghttp2_data_provider message = {.source.ptr = call, .read_callback = read_message};
    int stream = nghttp2_submit_request(call->connection->session, NULL, headers, countof(headers), &message, call);
    if (stream < 0)
        errx(2, "%s: %s", call->connection->address, nghttp2_strerror(stream));
}

static int take_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name, size_t name_bytes,
                       const uint8_t *value, size_t value_bytes, uint8_t flags, void *connection)
{
    struct call *call = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    if (!call)
        return 0;
    /* Both strings end with NUL. */
    if (!strcmp((const char *)name, "grpc-status"))
        call->status = atoi((const char *)value);
    else if (!strcmp((const char *)name, "grpc-message"))
        snprintf(call->text, sizeof call->text, "%s", (const char *)value);
    else if (!strcmp((const char *)name, ":status") && strcmp((const char *)value, "200") != 0)
        snprintf(call->text, sizeof call->text, "HTTP status %s", (const char *)value);
    return 0;
}

static int end_call(nghttp2_session *session, int32_t stream, uint32_t error_code, void *connection)
{
    struct call *call = nghttp2_session_get_stream_user_data(session, stream);
    if (error_code != NGHTTP2_NO_ERROR)
        errx(2, "%s: stream reset: %s", call->connection->address, nghttp2_http2_strerror(error_code));
    if (call->status != 0)
        errx(2, "%s: status %d: %s", call->connection->address, call->status, call->text);
    load_answered(call->started_ns);
    if (load_now_ns() < bench.end_ns)
        begin_call(call);
    else
        bench.outstanding--;
    return 0;
}

static void watch(struct connection *connection, uint32_t events)
{
    if (events == connection->events)
        return;
    struct epoll_event event = {.events = events, .data.ptr = connection};
    if (epoll_ctl(bench.epoll_fd, connection->events ? EPOLL_CTL_MOD : EPOLL_CTL_ADD, SSL_get_fd(connection->ssl),
                  &event))
        err(2, "epoll_ctl");
    connection->events = events;
}

/* Exits unless the TLS call merely has to wait for its socket. */
static void check_wait(const struct connection *connection, int returned)
{
    int why = SSL_get_error(connection->ssl, returned);
    if (why != SSL_ERROR_WANT_READ && why != SSL_ERROR_WANT_WRITE)
        errx(2, "%s: the connection ended", connection->address);
}

/* Fills the output buffer with as many whole pending frames as fit. */
static void gather_frames(struct connection *connection)
{
    while (OUTPUT_BYTES - connection->output_bytes >= FRAME_BYTES_MAX) {
        const uint8_t *frame;
        ssize_t bytes = nghttp2_session_mem_send(connection->session, &frame);
        if (bytes < 0 || bytes > FRAME_BYTES_MAX)
            errx(2, "%s: %s", connection->address, bytes < 0 ? nghttp2_strerror((int)bytes) : "frame too long");
        if (bytes == 0)
            return;
        memcpy(connection->output + connection->output_bytes, frame, (size_t)bytes);
        connection->output_bytes += (size_t)bytes;
    }
}

static void send_frames(struct connection *connection)
{
    for (;;) {
        if (connection->sent_bytes == connection->output_bytes) {
            connection->sent_bytes = connection->output_bytes = 0;
            gather_frames(connection);
            if (connection->output_bytes == 0) {
                watch(connection, EPOLLIN);
                return;
            }
        }
        int bytes = SSL_write(connection->ssl, connection->output + connection->sent_bytes,
                              (int)(connection->output_bytes - connection->sent_bytes));
        if (bytes <= 0) {
            check_wait(connection, bytes);
            watch(connection, EPOLLIN | EPOLLOUT);
            return;
        }
        connection->sent_bytes += (size_t)bytes;
    }
}

/* Reads the pending input, normally with one system call. */
static void receive_frames(struct connection *connection)
{
    uint8_t input[INPUT_BYTES];
    do {
        int bytes = SSL_read(connection->ssl, input, sizeof input);
        if (bytes <= 0) {
            check_wait(connection, bytes);
            return;
        }
        ssize_t taken = nghttp2_session_mem_recv(connection->session, input, (size_t)bytes);
        if (taken < 0)
            errx(2, "%s: %s", connection->address, nghttp2_strerror((int)taken));
    } while (SSL_has_pending(connection->ssl));
}

/* Whether the server has the certificate `expected`. */
static bool server_is(SSL *ssl, const X509 *expected)
{
    X509 *shown = SSL_get1_peer_certificate(ssl);
    bool same = shown && X509_cmp(shown, expected) == 0;
    X509_free(shown);
    return same;
}

static void open_connection(struct connection *connection, SSL_CTX *tls, const struct sockaddr_in *address,
                            const X509 *server, const nghttp2_session_callbacks *callbacks)
{
    char host[INET_ADDRSTRLEN];
    inet_ntop(AF_INET, &address->sin_addr, host, sizeof host);
    connection->address = xasprintf("%s:%u", host, ntohs(address->sin_port));
    connection->ssl = load_connect(tls, address);
    if (!connection->ssl)
        errx(2, "%s: cannot connect, or the server refused the handshake", connection->address);
    if (!server_is(connection->ssl, server))
        errx(2, "%s: the server's certificate is another one than --server-cert", connection->address);
    if (nghttp2_session_client_new(&connection->session, callbacks, connection) ||
        nghttp2_submit_settings(connection->session, NGHTTP2_FLAG_NONE, NULL, 0))
        errx(2, "out of memory");
}

static void run(struct connection *connections, int connection_count, struct call *calls, double seconds)
{
    load_begin();
    bench.end_ns = load_now_ns() + (int64_t)(seconds * 1e9);
    for (int i = 0; i < bench.outstanding; i++) {
        calls[i].connection = &connections[i % connection_count];
        calls[i].message = xmalloc(bench.message_bytes);
        memcpy(calls[i].message, bench.message, bench.message_bytes);
        begin_call(&calls[i]);
    }
    for (int i = 0; i < connection_count; i++)
        send_frames(&connections[i]);
    while (bench.outstanding > 0) {
        struct epoll_event events[LOAD_ADDRESSES_MAX];
        int count = epoll_wait(bench.epoll_fd, events, LOAD_ADDRESSES_MAX, LOAD_STALL_MS_MAX);
        if (count == 0)
            errx(2, "no answer at all");
        if (count < 0 && errno != EINTR)
            err(2, "epoll_wait");
        for (int i = 0; i < count; i++) {
            struct connection *connection = events[i].data.ptr;
            ERR_clear_error();
            receive_frames(connection);
            send_frames(connection);
        }
    }
}

static const X509 *read_certificate(const char *path)
{
    FILE *file = fopen(path, "re");
    X509 *certificate = file ? PEM_read_X509(file, NULL, NULL, NULL) : NULL;
    if (!certificate)
        errx(2, "cannot read the certificate %s", path);
    fclose(file);
    return certificate;
}

static nghttp2_session_callbacks *make_callbacks(void)
{
    nghttp2_session_callbacks *callbacks;
    if (nghttp2_session_callbacks_new(&callbacks))
        errx(2, "out of memory");
    nghttp2_session_callbacks_set_on_header_callback(callbacks, take_header);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, end_call);
    return callbacks;
}

int main(int argc, char **argv)
{
    static const struct option options[] = {
        {"address", 1, NULL, 'a'}, {"cert", 1, NULL, 'c'},        {"server-cert", 1, NULL, 's'}, {"call", 1, NULL, 'm'},
        {"json", 1, NULL, 'j'},    {"connections", 1, NULL, 'n'}, {"seconds", 1, NULL, 't'},     {NULL, 0, NULL, 0}};
    char *list = NULL;
    const char *base = NULL, *server = NULL, *call = NULL, *json = "{}";
    double seconds = 5;
    bench.outstanding = 1;
    for (int option; (option = getopt_long(argc, argv, "", options, NULL)) != -1;) {
        switch (option) {
        case 'a':
            list = optarg;
            break;
        case 'c':
            base = optarg;
            break;
        case 's':
            server = optarg;
            break;
        case 'm':
            call = optarg;
            break;
        case 'j':
            json = optarg;
            break;
        case 'n':
            bench.outstanding = (int)strtol(optarg, NULL, 10);
            break;
        case 't':
            seconds = strtod(optarg, NULL);
            break;
        default:
            return 2;
        }
    }
    if (!list || !base || !server || !call || bench.outstanding < 1 || bench.outstanding > LOAD_OUTSTANDING_MAX ||
        seconds <= 0)
        errx(2, "--address, --cert, --server-cert, --call are needed; 1 to %d connections; seconds above 0",
             LOAD_OUTSTANDING_MAX);
    signal(SIGPIPE, SIG_IGN);
    bench.path = xasprintf("/%s", call);
    make_request(call, json);
    struct sockaddr_in addresses[LOAD_ADDRESSES_MAX] = {0};
    int connection_count = load_addresses(list, addresses);
    SSL_CTX *tls = load_tls(base);
    SSL_CTX_set_alpn_protos(tls, (const unsigned char *)"\2h2", 3);
    const X509 *certificate = read_certificate(server);
    nghttp2_session_callbacks *callbacks = make_callbacks();
    struct connection *connections = xcalloc((size_t)connection_count, sizeof *connections);
    struct call *calls = xcalloc((size_t)bench.outstanding, sizeof *calls);
    bench.epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    for (int i = 0; i < connection_count; i++)
        open_connection(&connections[i], tls, &addresses[i], certificate, callbacks);
    run(connections, connection_count, calls, seconds);
    return load_report(0);
}
