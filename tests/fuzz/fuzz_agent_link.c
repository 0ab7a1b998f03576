/* What a guest can send to its supervisor. The first byte selects raw bytes on the port, frames inside a session, or
 * the lines of an answer. */
#include "fuzz.h"
#include "server/helpers/machine/guest_reports.h"
#include "server/lib/agent_link/link_private.h"
#include "server/lib/agent_link/pump.h"
#include <endian.h>
#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

enum { INPUT_BYTES_MAX = 64 << 10, FRAME_PREFIX_BYTES = 4, LARGE = 128, PEERS_MAX = 128 };

static int peers[PEERS_MAX];
static size_t peer_count;

static int make_socket(void)
{
    int ends[2];
    must(peer_count < PEERS_MAX && socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0);
    peers[peer_count++] = ends[1];
    return ends[0];
}

static void on_session(void *ud, bool up)
{
}

static bool accept_call(void *ud, const char *service, int *sockets, size_t count)
{
    const bool accepted = service[0] == 'g' && peer_count + count <= PEERS_MAX;
    for (size_t i = 0; accepted && i < count; i++) {
        sockets[i] = make_socket();
    }
    return accepted;
}

static void greet(struct link *link, enum link_greeting_kind kind)
{
    struct link_greeting greeting = {.kind = htole32(kind), .challenge = 1, .session = link->session};
    memcpy(greeting.magic, LINK_MAGIC, sizeof greeting.magic);
    link__receive(link, &greeting, sizeof greeting);
}

static struct link *open_session(void)
{
    static const struct link_owner owner = {.side = LINK_HOST, .changed = on_session, .accept = accept_call};
    struct link *link = link_create(make_socket(), &owner, ERROR_IGNORED);
    must(link != NULL);
    greet(link, GREETING_ANNOUNCE);
    greet(link, GREETING_WELCOME);
    const int sockets[] = {make_socket(), make_socket()};
    must(link_open(link, "exec", sockets, 2, ERROR_IGNORED) == STATUS_OK);
    return link;
}

/* A fuzzer cannot guess the session's number. Each frame is its type, two bytes of its stream's ID, its length and its
 * payload. A length from LARGE on stands for the largest payload. */
static void send_frames(struct link *link, const uint8_t *data, size_t len)
{
    static const uint8_t large[LINK_PAYLOAD_BYTES_MAX];
    for (size_t at = 0; at + FRAME_PREFIX_BYTES <= len;) {
        const uint8_t *prefix = data + at;
        at += FRAME_PREFIX_BYTES;
        const size_t given = prefix[3] >= LARGE ? 0 : prefix[3] < len - at ? prefix[3] : len - at;
        const size_t length = prefix[3] >= LARGE ? sizeof large : given;
        const struct link_header header = {htole32(prefix[0]), htole32((uint32_t)prefix[1] << 24 | prefix[2]),
                                           htole32((uint32_t)length)};
        const uint64_t session = link->session;
        link__receive(link, &header, sizeof header);
        link__receive(link, prefix[3] >= LARGE ? large : data + at, length);
        link__receive(link, &session, sizeof session);
        at += given;
        must(link_run(link));
    }
}

static void fuzz_link(bool framed, const uint8_t *data, size_t len)
{
    struct link *link = open_session();
    if (framed) {
        send_frames(link, data, len);
    } else {
        link__receive(link, data, len);
    }
    must(link->input.len <= LINK_PADDING_BYTES && link->output.len <= LINK_OUTPUT_BYTES_MAX);
    must(link->stream_counts[LINK_GUEST] <= LINK_GUEST_STREAMS_MAX && (link->up || link->streams == NULL));
    const int port = link->port;
    link_destroy(link);
    close(port);
}

/* A valid result is valid input, and stays the same. */
static void check_report(json_t *(*read)(const json_t *), const json_t *line)
{
    json_t *first = read(line), *second = first != NULL ? read(first) : NULL;
    must(first == NULL || json_equal(first, second));
    json_decref(second);
    json_decref(first);
}

static void fuzz_answers(const uint8_t *data, size_t len)
{
    struct lines lines = {.fd = make_socket(), .bytes_max = INPUT_BYTES_MAX / 2};
    must(write(peers[0], data, len) == (ssize_t)len && shutdown(peers[0], SHUT_WR) == 0);
    for (json_t *line = NULL; (line = lines_wait(&lines)) != NULL; json_decref(line)) {
        struct error err = ERROR_INIT;
        must(guest_reports__status(line, &err) == STATUS_OK || (err.text[0] != '\0' && str_plain(err.text)));
        check_report(guest_reports__state, line);
        check_report(guest_reports__metrics, line);
        check_report(guest_reports__file_header, line);
    }
    must(!guest_reports__are_names((const char *)data, len) || memchr(data, '/', len) == NULL);
    buf_free(&lines.text);
    close(lines.fd);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    if (len == 0 || len > INPUT_BYTES_MAX) {
        return 0;
    }
    signal(SIGPIPE, SIG_IGN);
    if (data[0] % 3 == 2) {
        fuzz_answers(data + 1, len - 1);
    } else {
        fuzz_link(data[0] % 3 == 1, data + 1, len - 1);
    }
    while (peer_count > 0) {
        close(peers[--peer_count]);
    }
    return 0;
}
