/* The streams of a link. A stream is forgotten as soon as its own socket needs nothing more, so a side that does not
 * answer cannot keep it alive. Frames for unknown streams are therefore normal. */
#include "link_private.h"
#include <endian.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uthash.h>

enum { EVENTS_MAX = 32, CREDIT_STEP_BYTES = LINK_WINDOW_BYTES / 4 };

struct link_stream {
    uint32_t id;
    int socket;
    bool watched; /* it is in the epoll set, for `events` */
    uint32_t events;
    bool hung_up;

    /* From the socket to the other side. */
    uint32_t credit;
    bool read_done;

    /* From the other side to the socket. */
    struct buf unwritten;
    uint32_t uncredited; /* bytes that were written, for which the other side has no new credit yet */
    bool end_received, write_done;

    UT_hash_handle hh;
};

static enum link_side opener_of(uint32_t id)
{
    return (id & LINK_GUEST_STREAM) != 0 ? LINK_GUEST : LINK_HOST;
}

static bool has_capacity(const struct link *link, enum link_side opener, size_t count)
{
    return link->stream_counts[opener] + count <= (opener == LINK_HOST ? LINK_STREAMS_MAX : LINK_GUEST_STREAMS_MAX);
}

static struct link_stream *find_stream(const struct link *link, uint32_t id)
{
    struct link_stream *stream = NULL;
    HASH_FIND(hh, link->streams, &id, sizeof id, stream);
    return stream;
}

static void unwatch(const struct link *link, struct link_stream *stream)
{
    if (stream->watched) { /* closing is not enough while a child process has a copy of the socket */
        epoll_ctl(link->streams_poll, EPOLL_CTL_DEL, stream->socket, NULL);
    }
    stream->watched = false;
}

static void free_stream(struct link *link, struct link_stream *stream)
{
    unwatch(link, stream);
    close(stream->socket);
    HASH_DEL(link->streams, stream);
    link->stream_counts[opener_of(stream->id)]--;
    buf_free(&stream->unwritten);
    free(stream);
}

void streams__close_all(struct link *link)
{
    while (link->streams != NULL) {
        free_stream(link, link->streams); // NOLINT(clang-analyzer-unix.Malloc): uthash moves the head
    }
}

/* ---- one stream ---- */

static void end_reading(struct link *link, struct link_stream *stream)
{
    if (!stream->read_done) {
        link__send(link, FRAME_END, stream->id, NULL, 0);
    }
    stream->read_done = true;
}

static void stop_writing(struct link *link, struct link_stream *stream)
{
    if (!stream->write_done) {
        link__send(link, FRAME_STOP, stream->id, NULL, 0);
    }
    stream->write_done = true;
    buf_free(&stream->unwritten);
}

/* The writer's poll() returns only when the socket is empty. Its next write then fails. */
static void refuse_input(struct link_stream *stream)
{
    char data[LINK_PAYLOAD_BYTES_MAX];
    if (shutdown(stream->socket, SHUT_RD) == 0) {
        while (recv(stream->socket, data, sizeof data, MSG_DONTWAIT) > 0) {
        }
    }
    stream->read_done = true;
}

static void read_socket(struct link *link, struct link_stream *stream)
{
    char data[LINK_PAYLOAD_BYTES_MAX];
    const size_t wanted = stream->credit < sizeof data ? stream->credit : sizeof data;
    if (stream->read_done || wanted == 0) {
        return;
    }
    const ssize_t count = recv(stream->socket, data, wanted, MSG_DONTWAIT);
    if (count > 0) {
        stream->credit -= (uint32_t)count;
        link__send(link, FRAME_DATA, stream->id, data, (size_t)count);
    } else if (count == 0 || (errno != EAGAIN && errno != EINTR)) {
        end_reading(link, stream);
    }
}

/* Returns how many bytes the socket has taken. */
static size_t write_socket(struct link *link, struct link_stream *stream, const char *data, size_t length)
{
    const ssize_t count = send(stream->socket, data, length, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (count < 0) {
        if (errno != EAGAIN && errno != EINTR) {
            stop_writing(link, stream);
        }
        return 0;
    }
    stream->uncredited += (uint32_t)count;
    if (stream->uncredited >= CREDIT_STEP_BYTES) {
        const uint32_t credit = htole32(stream->uncredited);
        link__send(link, FRAME_CREDIT, stream->id, &credit, sizeof credit);
        stream->uncredited = 0;
    }
    return (size_t)count;
}

static void write_unwritten(struct link *link, struct link_stream *stream)
{
    struct buf *data = &stream->unwritten;
    const size_t count = data->len > 0 ? write_socket(link, stream, data->data, data->len) : 0;
    if (count == data->len) {
        buf_free(data);
    } else if (count > 0) {
        memmove(data->data, data->data + count, data->len - count);
        data->len -= count;
    }
}

/* Draws the consequences of a change. The stream may be freed. */
static void update_stream(struct link *link, struct link_stream *stream)
{
    if (stream->end_received && stream->unwritten.len == 0 && !stream->write_done) {
        shutdown(stream->socket, SHUT_WR);
        stream->write_done = true;
    }
    struct epoll_event event = {.data.u32 = stream->id};
    event.events =
        (!stream->read_done && stream->credit > 0 ? EPOLLIN : 0) | (stream->unwritten.len > 0 ? EPOLLOUT : 0);
    if (stream->read_done && stream->write_done) {
        free_stream(link, stream);
    } else if (event.events == 0 && stream->hung_up) { /* epoll would report the hangup again and again */
        unwatch(link, stream);
    } else if (stream->watched && stream->events == event.events) {
        return;
    } else if (epoll_ctl(link->streams_poll, stream->watched ? EPOLL_CTL_MOD : EPOLL_CTL_ADD, stream->socket, &event) ==
               0) {
        stream->watched = true;
        stream->events = event.events;
    } else {
        stop_writing(link, stream);
        end_reading(link, stream);
        free_stream(link, stream);
    }
}

static void add_streams(struct link *link, uint32_t first, const int *sockets, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct link_stream *stream = xmalloc(sizeof *stream);
        *stream = (struct link_stream){.id = first + (uint32_t)i, .socket = sockets[i], .credit = LINK_WINDOW_BYTES};
        HASH_ADD(hh, link->streams, id, sizeof stream->id, stream);
        link->stream_counts[opener_of(first)]++;
        update_stream(link, stream);
    }
}

void streams__run(struct link *link)
{
    struct epoll_event events[EVENTS_MAX];
    const int count = link->output.len < LINK_BUSY_BYTES ? epoll_wait(link->streams_poll, events, EVENTS_MAX, 0) : 0;
    for (int i = 0; i < count; i++) {
        struct link_stream *stream = find_stream(link, events[i].data.u32);
        if (stream == NULL) {
            continue;
        }
        if ((events[i].events & (EPOLLHUP | EPOLLERR)) != 0) {
            stream->hung_up = true;
            stop_writing(link, stream);
        }
        write_unwritten(link, stream);
        if (link->output.len < LINK_OUTPUT_BYTES_MAX / 2) {
            read_socket(link, stream);
        }
        update_stream(link, stream);
    }
}

/* ---- frames from the other side ---- */

static bool are_unused(const struct link *link, uint32_t first, size_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        if (opener_of(first + i) != opener_of(first) || find_stream(link, first + i) != NULL) {
            return false;
        }
    }
    return true;
}

static bool receive_open(struct link *link, uint32_t first, const char *payload, size_t length)
{
    const size_t count = length > 0 ? (uint8_t)payload[0] : 0;
    if (count == 0 || count > LINK_CALL_STREAMS_MAX || length - 1 > LINK_SERVICE_BYTES_MAX ||
        opener_of(first) == link->owner.side || !are_unused(link, first, count)) {
        return false;
    }
    char service[LINK_SERVICE_BYTES_MAX + 1] = "";
    int sockets[LINK_CALL_STREAMS_MAX];
    memcpy(service, payload + 1, length - 1);
    if (has_capacity(link, opener_of(first), count) && link->owner.accept(link->owner.ud, service, sockets, count)) {
        add_streams(link, first, sockets, count);
        return true;
    }
    for (uint32_t i = 0; i < count; i++) {
        link__send(link, FRAME_STOP, first + i, NULL, 0);
        link__send(link, FRAME_END, first + i, NULL, 0);
    }
    return true;
}

static bool receive_data(struct link *link, struct link_stream *stream, const char *data, size_t length)
{
    if (stream->end_received || stream->unwritten.len + stream->uncredited + length > LINK_WINDOW_BYTES) {
        return false;
    }
    const bool writes = !stream->write_done && stream->unwritten.len == 0 && length > 0;
    const size_t count = writes ? write_socket(link, stream, data, length) : 0;
    if (!stream->write_done && count < length) {
        buf_add(&stream->unwritten, data + count, length - count);
    }
    return true;
}

static bool receive_credit(struct link_stream *stream, const char *payload, size_t length)
{
    uint32_t credit = 0;
    if (length != sizeof credit) {
        return false;
    }
    memcpy(&credit, payload, sizeof credit);
    if (le32toh(credit) > LINK_WINDOW_BYTES - stream->credit) {
        return false;
    }
    stream->credit += le32toh(credit);
    return true;
}

bool streams__receive(struct link *link, const struct link_header *header, const char *payload)
{
    if (header->type == FRAME_OPEN) {
        return receive_open(link, header->stream, payload, header->length);
    }
    struct link_stream *stream = find_stream(link, header->stream);
    if (stream == NULL) {
        return true;
    }
    bool valid = true;
    switch (header->type) {
    case FRAME_DATA:
        valid = receive_data(link, stream, payload, header->length);
        break;
    case FRAME_CREDIT:
        valid = receive_credit(stream, payload, header->length);
        break;
    case FRAME_END:
        stream->end_received = true;
        break;
    case FRAME_STOP:
        refuse_input(stream);
        break;
    default:
        break; /* of a later version */
    }
    update_stream(link, stream);
    return valid;
}

/* ---- calls ---- */

static int check_call(const struct link *link, size_t count, struct error *err)
{
    if (!link->up) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The guest agent is not connected");
    }
    if (link->output.len > LINK_OUTPUT_BYTES_MAX * 3 / 4) {
        return error_set(err, STATUS_UNAVAILABLE, "The guest agent does not respond");
    }
    if (!has_capacity(link, link->owner.side, count)) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The guest agent has too many open requests");
    }
    return STATUS_OK;
}

int link_open(struct link *link, const char *service, const int *sockets, size_t count, struct error *err)
{
    const size_t length = strlen(service);
    covey_assert(count > 0 && count <= LINK_CALL_STREAMS_MAX && length <= LINK_SERVICE_BYTES_MAX);
    if (check_call(link, count, err) != STATUS_OK) {
        for (size_t i = 0; i < count; i++) {
            close(sockets[i]);
        }
        return (int)err->code;
    }
    uint32_t first = 0;
    do {
        first = link->next_id | (link->owner.side == LINK_GUEST ? LINK_GUEST_STREAM : 0);
        link->next_id = (link->next_id + LINK_CALL_STREAMS_MAX) & ~LINK_GUEST_STREAM;
    } while (!are_unused(link, first, count));
    char payload[1 + LINK_SERVICE_BYTES_MAX + 1] = {(char)count};
    memcpy(payload + 1, service, length + 1);
    link__send(link, FRAME_OPEN, first, payload, 1 + length);
    add_streams(link, first, sockets, count);
    link__flush(link);
    return STATUS_OK;
}
