/* See ovsdb_stream.h. */
#include "ovsdb_stream.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define DEFAULT_PORT "6640" /* as in Open vSwitch's own programs */

enum { PEM_BYTES_MAX = 1 << 20, CHUNK_BYTES = 32 << 10 };

static int wait_for(int fd, short events, int64_t deadline_ms, struct error *err)
{
    struct pollfd one = {.fd = fd, .events = events};
    for (int64_t left = deadline_ms - time_mono_ms(); left > 0; left = deadline_ms - time_mono_ms()) {
        const int ready = poll(&one, 1, (int)left);
        if (ready > 0) {
            return STATUS_OK;
        }
        if (ready < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to wait for the server");
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "The server did not answer in time");
}

/* ---- sockets ---- */

/* The socket blocks while it connects, because a Unix socket with a full backlog cannot be polled. */
static int connect_socket(struct ovsdb_stream *stream, const struct sockaddr *address, socklen_t size,
                          int64_t deadline_ms, struct error *err)
{
    const int64_t left_ms = deadline_ms > time_mono_ms() ? deadline_ms - time_mono_ms() + 1 : 1;
    const struct timeval limit = {.tv_sec = left_ms / 1000, .tv_usec = left_ms % 1000 * 1000};
    const int on = 1;
    const int fd = socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit) < 0 ||
        (address->sa_family != AF_UNIX && setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) < 0) ||
        TEMP_FAILURE_RETRY(connect(fd, address, size)) < 0 || fcntl(fd, F_SETFL, O_NONBLOCK) < 0) {
        const int cause = errno == EINPROGRESS || errno == EAGAIN ? ETIMEDOUT : errno;
        close(fd);
        return error_errno(err, cause, "Failed to connect");
    }
    stream->fd = fd;
    return STATUS_OK;
}

static int connect_unix(struct ovsdb_stream *stream, const char *path, int64_t deadline_ms, struct error *err)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    if (*path == '\0' || strlen(path) >= sizeof address.sun_path) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The path of a socket must have 1 to %zu bytes",
                         sizeof address.sun_path - 1);
    }
    memcpy(address.sun_path, path, strlen(path));
    return connect_socket(stream, (const struct sockaddr *)&address, sizeof address, deadline_ms, err);
}

static int connect_tcp(struct ovsdb_stream *stream, const char *text, int64_t deadline_ms, struct error *err)
{
    const bool bracketed = *text == '[';
    const size_t length = strcspn(text + bracketed, bracketed ? "]" : ":");
    const char *end = text + bracketed + length;
    const char *rest = bracketed && *end == ']' ? end + 1 : end;
    const char *port = *rest == ':' ? rest + 1 : *rest == '\0' ? DEFAULT_PORT : "";
    int64_t number = 0;
    if (length == 0 || (bracketed && *end != ']') || parse_i64(port, 1, UINT16_MAX, &number) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Expected a host and a port");
    }
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *found = NULL;
    char *host = xasprintf("%.*s", (int)length, text + bracketed);
    const int code = getaddrinfo(host, port, &hints, &found);
    free(host);
    if (code != 0) {
        return error_set(err, STATUS_UNAVAILABLE, "Failed to resolve the host: %s", gai_strerror(code));
    }
    int status = STATUS_UNAVAILABLE;
    for (const struct addrinfo *one = found; one != NULL && status != STATUS_OK; one = one->ai_next) {
        *err = (struct error)ERROR_INIT;
        status = connect_socket(stream, one->ai_addr, one->ai_addrlen, deadline_ms, err);
    }
    freeaddrinfo(found);
    return status;
}

/* ---- TLS ---- */

/* Returns the given text, or else the content of the file, as a BIO that the caller frees. NULL with an error. */
static BIO *open_pem(const char *given, const char *file, struct error *err)
{
    const char *directory = getenv("OVN_SYSCONFDIR");
    char *path = xasprintf("%s/ovn/%s", str_empty(directory) ? "/etc" : directory, file);
    struct buf text = {0};
    BIO *bio = NULL;
    if (!str_empty(given)) {
        bio = BIO_new_mem_buf(given, -1);
    } else if (file_read(path, PEM_BYTES_MAX, &text, err) != STATUS_OK) {
        buf_free(&text);
        free(path);
        return NULL;
    } else {
        bio = BIO_new(BIO_s_secmem());
        if (bio != NULL && text.len > 0 && BIO_write(bio, text.data, (int)text.len) <= 0) {
            core_oom();
        }
        OPENSSL_cleanse(text.data, text.len);
    }
    buf_free(&text);
    free(path);
    if (bio == NULL) {
        core_oom();
    }
    return bio;
}

static bool use_authorities(SSL_CTX *context, BIO *pem)
{
    size_t count = 0;
    for (X509 *one = NULL; (one = PEM_read_bio_X509(pem, NULL, NULL, "")) != NULL; X509_free(one)) {
        count += X509_STORE_add_cert(SSL_CTX_get_cert_store(context), one) == 1;
    }
    return count > 0;
}

/* Certificates after the first one are its chain. */
static bool use_certificates(SSL_CTX *context, BIO *pem)
{
    size_t count = 0;
    bool usable = true;
    for (X509 *one = NULL; usable && (one = PEM_read_bio_X509(pem, NULL, NULL, "")) != NULL; X509_free(one)) {
        usable = (count++ == 0 ? SSL_CTX_use_certificate(context, one) : SSL_CTX_add1_chain_cert(context, one)) == 1;
    }
    return usable && count > 0;
}

static bool use_key(SSL_CTX *context, BIO *pem)
{
    EVP_PKEY *key = PEM_read_bio_PrivateKey(pem, NULL, NULL, ""); /* The empty password prevents a prompt. */
    const bool usable = key != NULL && SSL_CTX_use_PrivateKey(context, key) == 1;
    EVP_PKEY_free(key);
    return usable && SSL_CTX_check_private_key(context) == 1;
}

static int load_credentials(SSL_CTX *context, const struct ovsdb_target *target, struct error *err)
{
    const struct {
        const char *given, *file, *problem;
        bool (*use)(SSL_CTX *context, BIO *pem);
    } parts[] = {
        {target->ca_cert, "ovn-central.crt", "The CA certificate is not valid PEM", use_authorities},
        {target->client_cert, "cert_host", "The client certificate is not valid PEM, or too weak", use_certificates},
        {target->client_key, "key_host", "The client key is not the unencrypted PEM key of the client certificate",
         use_key},
    };
    for (size_t i = 0; i < countof(parts); i++) {
        BIO *pem = open_pem(parts[i].given, parts[i].file, err);
        if (pem == NULL) {
            return (int)err->code;
        }
        const bool usable = parts[i].use(context, pem);
        BIO_free(pem);
        ERR_clear_error();
        if (!usable) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s", parts[i].problem);
        }
    }
    return STATUS_OK;
}

static int prepare_tls(struct ovsdb_stream *stream, const struct ovsdb_target *target, struct error *err)
{
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    if (context == NULL || SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION) != 1) {
        SSL_CTX_free(context);
        return error_set(err, STATUS_INTERNAL, "Failed to initialize TLS");
    }
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE);
    const int status = load_credentials(context, target, err);
    if (status == STATUS_OK && (stream->ssl = SSL_new(context)) == NULL) {
        core_oom();
    }
    SSL_CTX_free(context);
    return status;
}

/* After a TLS call has returned `result`: waits until it can be repeated, or describes its failure. */
static int wait_for_tls(const struct ovsdb_stream *stream, int result, int64_t deadline_ms, struct error *err)
{
    const int cause = SSL_get_error(stream->ssl, result);
    if (cause == SSL_ERROR_WANT_READ || cause == SSL_ERROR_WANT_WRITE) {
        return wait_for(stream->fd, cause == SSL_ERROR_WANT_READ ? POLLIN : POLLOUT, deadline_ms, err);
    }
    const long verdict = SSL_get_verify_result(stream->ssl);
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());
    ERR_clear_error();
    if (verdict != X509_V_OK) {
        return error_set(err, STATUS_UNAVAILABLE, "The server's certificate is not trusted: %s",
                         X509_verify_cert_error_string(verdict));
    }
    return error_set(err, STATUS_UNAVAILABLE, "TLS failed: %s",
                     reason != NULL ? reason : "the server closed the connection");
}

static int connect_tls(struct ovsdb_stream *stream, const char *text, const struct ovsdb_target *target,
                       int64_t deadline_ms, struct error *err)
{
    if (prepare_tls(stream, target, err) != STATUS_OK || connect_tcp(stream, text, deadline_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (SSL_set_fd(stream->ssl, stream->fd) != 1) {
        core_oom();
    }
    for (int result = 0; (result = SSL_connect(stream->ssl)) <= 0;) {
        if (wait_for_tls(stream, result, deadline_ms, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the stream ---- */

int ovsdb__open(struct ovsdb_stream *stream, const char *address, const struct ovsdb_target *target,
                int64_t deadline_ms, struct error *err)
{
    *stream = (struct ovsdb_stream){.fd = -1};
    if (str_prefix(address, "unix:")) {
        return connect_unix(stream, address + strlen("unix:"), deadline_ms, err);
    }
    if (str_prefix(address, "tcp:")) {
        return connect_tcp(stream, address + strlen("tcp:"), deadline_ms, err);
    }
    if (str_prefix(address, "ssl:")) {
        return connect_tls(stream, address + strlen("ssl:"), target, deadline_ms, err);
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "An address must start with \"unix:\", \"tcp:\" or \"ssl:\"");
}

void ovsdb__close(struct ovsdb_stream *stream)
{
    if (stream->ssl != NULL && SSL_is_init_finished(stream->ssl) && SSL_shutdown(stream->ssl) < 0) {
        ERR_clear_error(); /* The notice only keeps a warning out of the server's log. */
    }
    SSL_free(stream->ssl);
    if (stream->fd >= 0) {
        close(stream->fd);
    }
    *stream = (struct ovsdb_stream){.fd = -1};
}

/* After a read or write that moved no bytes: waits until it can be repeated, or describes its failure. */
static int wait_to_repeat(const struct ovsdb_stream *stream, ssize_t result, short events, int64_t deadline_ms,
                          struct error *err)
{
    if (stream->ssl != NULL) {
        return wait_for_tls(stream, (int)result, deadline_ms, err);
    }
    if (result == 0) {
        return error_set(err, STATUS_UNAVAILABLE, "The server closed the connection");
    }
    if (errno != EAGAIN && errno != EINTR) {
        return error_errno(err, errno, "The connection failed");
    }
    return wait_for(stream->fd, events, deadline_ms, err);
}

int ovsdb__send(struct ovsdb_stream *stream, const char *data, size_t length, int64_t deadline_ms, struct error *err)
{
    ERR_clear_error();
    for (size_t done = 0; done < length;) {
        const size_t part = length - done < CHUNK_BYTES ? length - done : CHUNK_BYTES;
        const ssize_t sent = stream->ssl != NULL ? SSL_write(stream->ssl, data + done, (int)part)
                                                 : send(stream->fd, data + done, part, MSG_NOSIGNAL);
        if (sent > 0) {
            done += (size_t)sent;
        } else if (wait_to_repeat(stream, sent, POLLOUT, deadline_ms, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int ovsdb__receive(struct ovsdb_stream *stream, struct buf *out, int64_t deadline_ms, struct error *err)
{
    char chunk[CHUNK_BYTES];
    ERR_clear_error();
    while (time_mono_ms() < deadline_ms) { /* The limit also holds for a server that never stops sending. */
        const ssize_t got =
            stream->ssl != NULL ? SSL_read(stream->ssl, chunk, sizeof chunk) : recv(stream->fd, chunk, sizeof chunk, 0);
        if (got > 0) {
            buf_add(out, chunk, (size_t)got);
            return STATUS_OK;
        }
        if (wait_to_repeat(stream, got, POLLIN, deadline_ms, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "The server did not answer in time");
}
