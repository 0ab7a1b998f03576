/* The port, the handshake and the frames of a link. Either side may restart at any byte of the other's output, so a
 * side without a session skips everything but greetings. */
#include "link_private.h"
#include <endian.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { READ_BYTES = 64 << 10, READS_MAX = 8 /* in one run, so that a flood does not starve the owner's other work */ };

static void drop_front(struct buf *buffer, size_t count)
{
    if (count > 0) {
        memmove(buffer->data, buffer->data + count, buffer->len - count);
        buffer->len -= count;
    }
}

static uint64_t random_number(void)
{
    uint64_t number = 0;
    random_bytes(&number, sizeof number);
    return number | 1; /* padding must not look like it */
}

/* ---- sending ---- */

void link__send(struct link *link, enum link_frame_type type, uint32_t stream, const void *payload, size_t length)
{
    const struct link_header header = {htole32(type), htole32(stream), htole32((uint32_t)length)};
    buf_add(&link->output, &header, sizeof header);
    if (length > 0) {
        buf_add(&link->output, payload, length);
    }
    buf_add(&link->output, &link->session, sizeof link->session);
}

static void send_padding(struct link *link)
{
    memset(buf_grow(&link->output, LINK_PADDING_BYTES), 0, LINK_PADDING_BYTES);
}

static void send_greeting(struct link *link, enum link_greeting_kind kind)
{
    struct link_greeting greeting = {.kind = htole32(kind),
                                     .version = htole32(LINK_VERSION),
                                     .challenge = link->challenge,
                                     .session = link->session};
    memcpy(greeting.magic, LINK_MAGIC, sizeof greeting.magic);
    buf_add(&link->output, &greeting, sizeof greeting);
}

static void watch(const struct link *link, int fd, uint32_t *current, uint32_t wanted)
{
    struct epoll_event event = {.events = wanted};
    if (*current != wanted && epoll_ctl(link->poll, EPOLL_CTL_MOD, fd, &event) == 0) {
        *current = wanted;
    }
}

void link__flush(struct link *link)
{
    size_t sent = 0;
    while (sent < link->output.len) {
        const ssize_t count = write(link->port, link->output.data + sent, link->output.len - sent);
        if (count <= 0) {
            break; /* reading notices a port that is closed */
        }
        sent += (size_t)count;
    }
    drop_front(&link->output, sent);
    watch(link, link->port, &link->port_events, link->output.len > 0 ? EPOLLIN | EPOLLOUT : EPOLLIN);
    watch(link, link->streams_poll, &link->streams_events, link->output.len < LINK_BUSY_BYTES ? EPOLLIN : 0);
}

/* ---- the handshake ---- */

static void start_handshake(struct link *link)
{
    if (link->up) {
        link->up = false;
        link->owner.changed(link->owner.ud, false);
        streams__close_all(link);
    }
    link->output.len = 0;
    link->session = 0;
    link->challenge = link->owner.side == LINK_GUEST ? random_number() : 0;
    send_padding(link);
    if (link->owner.side == LINK_GUEST) {
        send_greeting(link, GREETING_ANNOUNCE);
    }
}

static void begin_session(struct link *link)
{
    link->up = true;
    link->next_id = 0;
    link->owner.changed(link->owner.ud, true);
}

/* The random numbers keep the data of an earlier session from being taken for a greeting. */
static void receive_greeting(struct link *link, const struct link_greeting *greeting)
{
    const uint32_t kind = le32toh(greeting->kind);
    const bool answers = greeting->challenge == link->challenge && greeting->session != 0;
    if (link->owner.side == LINK_GUEST) {
        if (kind == GREETING_HELLO && answers) {
            link->session = greeting->session;
            send_greeting(link, GREETING_WELCOME);
            begin_session(link);
        }
    } else if (kind == GREETING_ANNOUNCE && greeting->challenge != link->challenge) {
        link->challenge = greeting->challenge;
        link->session = random_number();
        send_greeting(link, GREETING_HELLO);
    } else if (kind == GREETING_WELCOME && answers && greeting->session == link->session) {
        begin_session(link);
    }
}

/* ---- receiving; these return how many bytes they have used, and 0 if they need more ---- */

static size_t parse_greeting(struct link *link, const char *data, size_t length)
{
    struct link_greeting greeting;
    if (length < sizeof greeting) {
        return 0;
    }
    const char *magic = memmem(data, length, LINK_MAGIC, LINK_MAGIC_BYTES);
    if (magic != data) {
        return magic != NULL ? (size_t)(magic - data) : length - LINK_MAGIC_BYTES;
    }
    memcpy(&greeting, data, sizeof greeting);
    receive_greeting(link, &greeting);
    return link->up ? sizeof greeting : LINK_MAGIC_BYTES; /* the rest may be the start of a real greeting */
}

static size_t parse_frame(struct link *link, const char *data, size_t length)
{
    struct link_header header;
    if (length < sizeof header) {
        return 0;
    }
    memcpy(&header, data, sizeof header);
    header = (struct link_header){le32toh(header.type), le32toh(header.stream), le32toh(header.length)};
    if (header.type != 0 && header.length <= LINK_PAYLOAD_BYTES_MAX) {
        const char *payload = data + sizeof header;
        const size_t size = sizeof header + header.length + sizeof link->session;
        if (length < size) {
            return 0;
        }
        if (memcmp(payload + header.length, &link->session, sizeof link->session) == 0 &&
            streams__receive(link, &header, payload)) {
            return size;
        }
    }
    start_handshake(link);
    return 1;
}

void link__receive(struct link *link, const void *data, size_t length)
{
    buf_add(&link->input, data, length);
    size_t done = 0, used = 0;
    do {
        used = (link->up ? parse_frame : parse_greeting)(link, link->input.data + done, link->input.len - done);
        done += used;
        if (link->output.len > LINK_OUTPUT_BYTES_MAX) {
            start_handshake(link);
        }
    } while (used > 0);
    drop_front(&link->input, done);
}

/* ---- the interface ---- */

bool link_run(struct link *link)
{
    bool open = true;
    for (int i = 0; i < READS_MAX; i++) {
        char data[READ_BYTES];
        const ssize_t count = read(link->port, data, sizeof data);
        if (count <= 0) {
            open = count < 0 && (errno == EAGAIN || errno == EINTR);
            break;
        }
        link__receive(link, data, (size_t)count);
    }
    streams__run(link);
    link__flush(link);
    return open;
}

void link_announce(struct link *link)
{
    if (!link->up && link->output.len == 0) {
        send_padding(link);
        send_greeting(link, GREETING_ANNOUNCE);
        link__flush(link);
    }
}

void link_reset(struct link *link)
{
    start_handshake(link);
    link__flush(link);
}

bool link_is_up(const struct link *link)
{
    return link->up;
}

int link_descriptor(const struct link *link)
{
    return link->poll;
}

struct link *link_create(int port, const struct link_owner *owner, struct error *err)
{
    struct link *link = xmalloc(sizeof *link);
    struct epoll_event readable = {.events = EPOLLIN};
    *link = (struct link){.owner = *owner,
                          .port = port,
                          .poll = epoll_create1(EPOLL_CLOEXEC),
                          .streams_poll = epoll_create1(EPOLL_CLOEXEC),
                          .port_events = EPOLLIN,
                          .streams_events = EPOLLIN};
    if (link->poll < 0 || link->streams_poll < 0 || epoll_ctl(link->poll, EPOLL_CTL_ADD, port, &readable) < 0 ||
        epoll_ctl(link->poll, EPOLL_CTL_ADD, link->streams_poll, &readable) < 0) {
        error_errno(err, errno, "Failed to watch the agent's port");
        link_destroy(link);
        return NULL;
    }
    link_reset(link);
    return link;
}

void link_destroy(struct link *link)
{
    if (link == NULL) {
        return;
    }
    streams__close_all(link);
    if (link->poll >= 0) {
        close(link->poll);
    }
    if (link->streams_poll >= 0) {
        close(link->streams_poll);
    }
    buf_free(&link->input);
    buf_free(&link->output);
    free(link);
}
