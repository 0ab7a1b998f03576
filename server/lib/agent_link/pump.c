/* See pump.h. */
#include "pump.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { LINES_READ_BYTES = 16 << 10 };

static bool must_wait(void)
{
    return errno == EAGAIN || errno == EINTR;
}

void pump_init(struct pump *pump, int from, int to)
{
    pump->from = from;
    pump->to = to;
    pump->start = pump->end = 0;
    pump->moved_bytes = 0;
    pump->bytes_max = INT64_MAX;
    pump->ended = from < 0 || to < 0;
    pump->broken = !pump->ended && (fcntl(from, F_SETFL, O_NONBLOCK) < 0 || fcntl(to, F_SETFL, O_NONBLOCK) < 0);
}

bool pump_is_done(const struct pump *pump)
{
    return pump->ended || pump->broken;
}

struct pollfd pump_event(const struct pump *pump)
{
    if (pump_is_done(pump)) {
        return (struct pollfd){.fd = -1};
    }
    return pump->start < pump->end ? (struct pollfd){pump->to, POLLOUT, 0} : (struct pollfd){pump->from, POLLIN, 0};
}

bool pump_run(struct pump *pump)
{
    if (pump_is_done(pump)) {
        return false;
    }
    const bool reads = pump->start == pump->end;
    if (reads) {
        const int64_t left = pump->bytes_max - pump->moved_bytes;
        const ssize_t count = read(pump->from, pump->data, left < PUMP_BYTES ? (size_t)left : PUMP_BYTES);
        if (count <= 0) {
            pump->ended = count == 0 || !must_wait();
            return pump->ended;
        }
        pump->start = 0;
        pump->end = (size_t)count;
    }
    const ssize_t count = write(pump->to, pump->data + pump->start, pump->end - pump->start);
    if (count < 0) {
        pump->broken = !must_wait();
        return reads || pump->broken;
    }
    pump->start += (size_t)count;
    pump->moved_bytes += count;
    return true;
}

/* Returns the end of the first line, after reading what has arrived, or NULL. */
static const char *find_newline(struct lines *lines)
{
    struct buf *text = &lines->text;
    while (!lines->ended) {
        const char *newline = text->len > lines->searched
                                  ? memchr(text->data + lines->searched, '\n', text->len - lines->searched)
                                  : NULL;
        lines->searched = newline != NULL ? (size_t)(newline - text->data) : text->len;
        if (lines->searched > lines->bytes_max) {
            lines->ended = lines->invalid = true;
            break;
        }
        if (newline != NULL) {
            return newline;
        }
        char chunk[LINES_READ_BYTES];
        const ssize_t count = recv(lines->fd, chunk, sizeof chunk, MSG_DONTWAIT);
        if (count <= 0) {
            lines->ended = count == 0 || !must_wait();
            break;
        }
        buf_add(text, chunk, (size_t)count);
    }
    return NULL;
}

json_t *lines_next(struct lines *lines)
{
    const char *newline = find_newline(lines);
    if (newline == NULL) {
        return NULL;
    }
    json_t *line = json_loadb(lines->text.data, lines->searched, JSON_REJECT_DUPLICATES, NULL);
    lines->text.len -= lines->searched + 1;
    memmove(lines->text.data, newline + 1, lines->text.len);
    lines->searched = 0;
    if (!json_is_object(line)) {
        lines->ended = lines->invalid = true;
        json_decref(line);
        return NULL;
    }
    return line;
}

json_t *lines_wait(struct lines *lines)
{
    json_t *line = NULL;
    while ((line = lines_next(lines)) == NULL && !lines->ended) {
        struct pollfd readable = {lines->fd, POLLIN, 0};
        lines->ended = poll(&readable, 1, -1) < 0 && errno != EINTR;
    }
    return line;
}

bool lines_send(int fd, json_t *line, int timeout_ms)
{
    char *text = json_dumps(line, JSON_COMPACT);
    json_decref(line);
    if (text == NULL) {
        return false;
    }
    const size_t length = strlen(text) + 1;
    size_t sent = 0;
    text[length - 1] = '\n';
    while (sent < length) {
        struct pollfd writable = {fd, POLLOUT, 0};
        const ssize_t count = send(fd, text + sent, length - sent, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (count < 0 && (!must_wait() || poll(&writable, 1, timeout_ms) == 0)) {
            break;
        }
        sent += count > 0 ? (size_t)count : 0;
    }
    free(text);
    return sent == length;
}
