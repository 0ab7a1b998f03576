/* See tcp.h. */
#include "tcp.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    QUERY_MS_MAX = 10 * 1000,        /* from the connection or the last response until a query is complete */
    STALL_MS_MAX = 30 * 1000,        /* for one message of a response */
    RESPONSE_MS_MAX = 5 * 60 * 1000, /* for all of them */
    LENGTH_BYTES = 2,
};

enum connection_state { READING, WAITING, WRITING };

struct dns_connection {
    int fd;
    enum connection_state state;
    int64_t deadline_ms, response_deadline_ms;
    uint8_t length[LENGTH_BYTES]; /* precedes each message */
    size_t transferred;           /* of the length and the message that are being read or written */
    struct dns_request request;
    struct zone_set *set; /* keeps what `answer` refers to */
    struct answer answer;
    struct buf message;
};

static void await_query(struct dns_connection *connection, const struct server_pass *pass)
{
    zone_set_unref(connection->set);
    connection->set = NULL;
    connection->state = READING;
    connection->transferred = 0;
    connection->deadline_ms = pass->now_ms + QUERY_MS_MAX;
}

struct dns_connection *connection_create(int fd, const struct sockaddr_storage *from, const struct server_pass *pass)
{
    struct dns_connection *connection = xcalloc(1, sizeof *connection);
    connection->fd = fd;
    connection->request.sender = sender_address(from);
    await_query(connection, pass);
    return connection;
}

void connection_destroy(struct dns_connection *connection)
{
    close(connection->fd);
    zone_set_unref(connection->set);
    buf_free(&connection->message);
    free(connection);
}

struct pollfd connection_poll(const struct dns_connection *connection)
{
    return (struct pollfd){.fd = connection->state == WAITING ? -1 : connection->fd,
                           .events = connection->state == READING ? POLLIN : POLLOUT};
}

bool connection_serves_peer(const struct dns_connection *connection)
{
    return (connection->state == WAITING && connection->request.from_peer) ||
           (connection->state == WRITING && connection->answer.data != NULL);
}

static bool read_query(struct dns_connection *connection, const struct server_pass *pass)
{
    for (;;) {
        const size_t have = connection->transferred;
        const size_t size = ldns_read_uint16(connection->length);
        if (have >= LENGTH_BYTES && size > sizeof connection->request.message) {
            return false;
        }
        if (have == LENGTH_BYTES + size) {
            connection->state = WAITING;
            connection->deadline_ms = INT64_MAX; /* The request has its own. */
            return request_begin(&connection->request, size, pass);
        }
        const ssize_t count =
            have < LENGTH_BYTES
                ? read(connection->fd, connection->length + have, LENGTH_BYTES - have)
                : read(connection->fd, connection->request.message + have - LENGTH_BYTES, LENGTH_BYTES + size - have);
        if (count <= 0) {
            return count < 0 && errno == EAGAIN;
        }
        connection->transferred += (size_t)count;
    }
}

static void next_message(struct dns_connection *connection, const struct server_pass *pass)
{
    if (!answer_next(&connection->answer, &connection->message, pass->now_s)) {
        await_query(connection, pass);
        return;
    }
    const int64_t stall_ms = pass->now_ms + STALL_MS_MAX;
    ldns_write_uint16(connection->length, (uint16_t)connection->message.len);
    connection->state = WRITING;
    connection->transferred = 0;
    connection->deadline_ms = stall_ms < connection->response_deadline_ms ? stall_ms : connection->response_deadline_ms;
}

static void begin_response(struct dns_connection *connection, const struct server_pass *pass)
{
    connection->set = zone_set_ref(pass->set);
    connection->response_deadline_ms = pass->now_ms + RESPONSE_MS_MAX;
    answer_begin(&connection->answer, &connection->request.query, connection->set, &connection->request.sender, true,
                 pass->now_s);
    next_message(connection, pass);
}

/* Writes at most one message, so that all connections advance together. */
static bool write_response(struct dns_connection *connection, const struct server_pass *pass)
{
    const size_t done = connection->transferred;
    const size_t of_length = done < LENGTH_BYTES ? done : LENGTH_BYTES;
    struct iovec parts[] = {
        {connection->length + of_length, LENGTH_BYTES - of_length},
        {connection->message.data + (done - of_length), connection->message.len - (done - of_length)}};
    const ssize_t count = sendmsg(connection->fd, &(struct msghdr){.msg_iov = parts, .msg_iovlen = 2}, MSG_NOSIGNAL);
    if (count < 0) {
        return errno == EAGAIN;
    }
    connection->transferred += (size_t)count;
    if (connection->transferred == LENGTH_BYTES + connection->message.len) {
        next_message(connection, pass);
    }
    return true;
}

bool connection_run(struct dns_connection *connection, short events, struct server_pass *pass)
{
    if (events != 0 &&
        !(connection->state == READING ? read_query(connection, pass) : write_response(connection, pass))) {
        return false;
    }
    if (connection->state == WAITING && request_is_ready(&connection->request, pass)) {
        begin_response(connection, pass);
    }
    pass_due_at(pass, connection->deadline_ms);
    return pass->now_ms < connection->deadline_ms;
}
