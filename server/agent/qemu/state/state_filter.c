/* See state_filter.h. The stream may come from a QEMU that a guest has taken over, or from an imported volume. The
 * filter only skips bytes of it, and allocates nothing for it. All numbers in it are big-endian.
 *
 *   stream     magic, version, sections
 *   section    type; then for START: ID, name, two numbers; for PART and END: ID; then records, and a FOOTER
 *   record     a page's offset in its block, with flags in the low bits; the block's name unless it is the same as
 *              before; the page, or the byte that fills it */
#include "state_filter.h"

#include "server/agent/system/threads.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define STREAM_HEADER "QEVM\0\0\0\3"

enum {
    BUFFER_BYTES = 256 << 10,
    LOOK_MS = 1000,
    PAGE_BYTES = 4096,
    WORD_BYTES = 8,
    ID_BYTES = 4,
    NAME_BYTES_MAX = 255,
    MODULES_MAX = 256, /* QEMU has no more slots */
};
enum { SECTION_START = 1, SECTION_PART = 2, SECTION_END = 3, SECTION_CONFIGURATION = 7, SECTION_FOOTER = 0x7e };
enum {
    RECORD_FILL = 0x02,
    RECORD_BLOCKS = 0x04,
    RECORD_PAGE = 0x08,
    RECORD_END = 0x10,
    RECORD_SAME_BLOCK = 0x20,
    RECORD_FLUSH = 0x200,
};

struct filter {
    const struct host *host;
    int input, output;
    bool ended;
    size_t kept, at, end; /* the buffer has output up to `kept`, and unread input from `at` to `end` */
    int64_t section;      /* the ID of the memory's sections, or -1 */
    /* For the board's memory and each module: the stream has written nothing from this offset on. */
    uint64_t written_end[1 + MODULES_MAX];
    uint64_t *block; /* the element for the current block; NULL for a ROM or a device's memory */
    uint8_t buffer[BUFFER_BYTES];
};

/* ---- the buffer ---- */

/* Also notices that QEMU has closed its socket, which the sender of the stream must learn. */
static bool await_ready(struct filter *filter, int fd, short event)
{
    struct pollfd fds[] = {{fd, event, 0}, {filter->output, 0, 0}};
    while (poll(fds, 2, LOOK_MS) <= 0 && !filter->host->stopping) {
    }
    filter->ended = fds[0].revents == 0 || fds[1].revents != 0;
    return !filter->ended;
}

static bool flush_output(struct filter *filter)
{
    for (size_t done = 0; done < filter->kept && !filter->ended;) {
        const ssize_t count =
            send(filter->output, filter->buffer + done, filter->kept - done, MSG_NOSIGNAL | MSG_DONTWAIT);
        if (count >= 0) {
            done += (size_t)count;
        } else if (errno != EAGAIN || !await_ready(filter, filter->output, POLLOUT)) {
            filter->ended = true;
        }
    }
    memmove(filter->buffer, filter->buffer + filter->at, filter->end - filter->at);
    filter->end -= filter->at;
    filter->kept = filter->at = 0;
    return !filter->ended;
}

/* Returns false if the stream ends before so many unread bytes. The output never waits for more input. */
static bool need(struct filter *filter, size_t bytes)
{
    covey_assert(bytes <= BUFFER_BYTES);
    while (filter->end - filter->at < bytes) {
        if (!flush_output(filter) || !await_ready(filter, filter->input, POLLIN)) {
            return false;
        }
        const ssize_t count = read(filter->input, filter->buffer + filter->end, BUFFER_BYTES - filter->end);
        if (count == 0 || (count < 0 && errno != EINTR && errno != EAGAIN)) {
            return false;
        }
        filter->end += count > 0 ? (size_t)count : 0;
    }
    return true;
}

static bool keep(struct filter *filter, size_t bytes)
{
    if (!need(filter, bytes)) {
        return false;
    }
    if (filter->kept != filter->at) {
        memmove(filter->buffer + filter->kept, filter->buffer + filter->at, bytes);
    }
    filter->kept += bytes;
    filter->at += bytes;
    return true;
}

/* Looks at a number so many bytes ahead, without consuming it. */
static bool peek(struct filter *filter, size_t ahead, size_t bytes, uint64_t *out)
{
    *out = 0;
    if (!need(filter, ahead + bytes)) {
        return false;
    }
    for (size_t i = 0; i < bytes; i++) {
        *out = *out << 8 | filter->buffer[filter->at + ahead + i];
    }
    return true;
}

static bool take_number(struct filter *filter, size_t bytes, uint64_t *out)
{
    return peek(filter, 0, bytes, out) && keep(filter, bytes);
}

static bool take_name(struct filter *filter, char out[NAME_BYTES_MAX + 1])
{
    uint64_t length = 0;
    if (!take_number(filter, 1, &length) || !need(filter, length)) {
        return false;
    }
    memcpy(out, filter->buffer + filter->at, length);
    out[length] = '\0';
    return keep(filter, length);
}

/* ---- the format; each function returns false at the end of what it understands ---- */

/* board.c and size.c choose these names. */
static bool select_block(struct filter *filter)
{
    char name[NAME_BYTES_MAX + 1];
    int64_t module = 0;
    if (!take_name(filter, name)) {
        return false;
    }
    const char *id = basename(name);
    const bool is_module =
        str_prefix(id, "module") && parse_i64(id + strlen("module"), 0, MODULES_MAX - 1, &module) == 0;
    filter->block = is_module ? &filter->written_end[1 + module] : str_eq(id, "mem0") ? filter->written_end : NULL;
    return true;
}

static bool filter_blocks(struct filter *filter, uint64_t total)
{
    for (uint64_t size = 0; total > 0; total -= size) {
        char name[NAME_BYTES_MAX + 1];
        if (!take_name(filter, name) || !take_number(filter, WORD_BYTES, &size) || size > total) {
            return false;
        }
    }
    return true;
}

/* A record that names its block stays, because the next ones depend on it. */
static bool filter_page(struct filter *filter, uint64_t offset, uint64_t flags)
{
    uint64_t fill = 0;
    if (flags == (RECORD_FILL | RECORD_SAME_BLOCK) && filter->block != NULL && offset >= *filter->block &&
        peek(filter, WORD_BYTES, 1, &fill) && fill == 0) {
        filter->at += WORD_BYTES + 1;
        return true;
    }
    if (!keep(filter, WORD_BYTES) || ((flags & RECORD_SAME_BLOCK) == 0 && !select_block(filter))) {
        return false;
    }
    if (filter->block != NULL && offset >= *filter->block) {
        *filter->block = offset + 1;
    }
    return keep(filter, (flags & RECORD_PAGE) != 0 ? PAGE_BYTES : 1);
}

static bool filter_record(struct filter *filter, uint64_t word)
{
    const uint64_t flags = word % PAGE_BYTES;
    switch (flags & ~(uint64_t)RECORD_SAME_BLOCK) {
    case RECORD_FILL:
    case RECORD_PAGE:
        return filter_page(filter, word - flags, flags);
    case RECORD_BLOCKS:
        return keep(filter, WORD_BYTES) && filter_blocks(filter, word - flags);
    case RECORD_END:
    case RECORD_FLUSH:
        return keep(filter, WORD_BYTES);
    default:
        return false;
    }
}

static bool filter_records(struct filter *filter)
{
    for (uint64_t word = 0; word != RECORD_END;) {
        if (!peek(filter, 0, WORD_BYTES, &word) || !filter_record(filter, word)) {
            return false;
        }
    }
    return true;
}

static bool filter_section(struct filter *filter)
{
    char name[NAME_BYTES_MAX + 1];
    uint64_t type = 0, number = 0;
    if (!take_number(filter, 1, &type)) {
        return false;
    }
    switch (type) {
    case SECTION_CONFIGURATION:
        return take_number(filter, ID_BYTES, &number) && number <= NAME_BYTES_MAX && keep(filter, number);
    case SECTION_START:
        if (!take_number(filter, ID_BYTES, &number) || !take_name(filter, name) || !str_eq(name, "ram")) {
            return false;
        }
        filter->section = (int64_t)number;
        return keep(filter, WORD_BYTES) && filter_records(filter);
    case SECTION_PART:
    case SECTION_END:
        return take_number(filter, ID_BYTES, &number) && (int64_t)number == filter->section && filter_records(filter);
    case SECTION_FOOTER:
        return keep(filter, ID_BYTES);
    default:
        return false;
    }
}

void state_filter__run(const struct host *host, int input, int output)
{
    struct filter *filter = xcalloc(1, sizeof *filter);
    filter->host = host;
    filter->input = input;
    filter->output = output;
    filter->section = -1;
    if (need(filter, WORD_BYTES) && memcmp(filter->buffer, STREAM_HEADER, WORD_BYTES) == 0 &&
        keep(filter, WORD_BYTES)) {
        while (filter_section(filter)) {
        }
    }
    while (need(filter, 1) && keep(filter, filter->end - filter->at)) {
    }
    free(filter);
}

/* ---- the thread ---- */

struct filter_ends {
    int input, output;
};

static void close_ends(struct filter_ends *ends)
{
    close(ends->input);
    close(ends->output);
    free(ends);
}

static void run_filter(struct host *host, void *arg)
{
    struct filter_ends *ends = arg;
    state_filter__run(host, ends->input, ends->output);
    close_ends(ends);
}

int state_filter__start(struct host *host, int input, int *output, struct error *err)
{
    int pair[2];
    const int copy = fcntl(input, F_DUPFD_CLOEXEC, 0);
    if (copy < 0) {
        return error_errno(err, errno, "Failed to duplicate a descriptor");
    }
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0) {
        error_errno(err, errno, "Failed to create a socket");
        close(copy);
        return (int)err->code;
    }
    struct filter_ends *ends = xmalloc(sizeof *ends);
    *ends = (struct filter_ends){copy, pair[0]};
    if (host__thread(host, run_filter, ends, err) != STATUS_OK) {
        close_ends(ends);
        close(pair[1]);
        return (int)err->code;
    }
    *output = pair[1];
    return STATUS_OK;
}
