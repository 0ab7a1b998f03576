/* Both ends of a link in one process, with a wire between them that the tests can cut and falsify. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/lib/agent_link/link_private.h"
#include <endian.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { ROUNDS = 20, CHUNK_BYTES = 64 << 10 };

struct side {
    struct link *link;
    int port;
    int sessions;
    int accepted; /* the application's end of the last stream that the other side has opened */
    int accepted_count;
};

static struct side host, guest;

static void on_session(void *ud, bool up)
{
    ((struct side *)ud)->sessions += up;
}

/* Returns the application's end. */
static int make_stream(int *links_end)
{
    int ends[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends), 0);
    *links_end = ends[0];
    return ends[1];
}

static bool accept_call(void *ud, const char *service, int *sockets, size_t count)
{
    struct side *side = ud;
    if (!str_eq(service, "known") || count != 1) {
        return false;
    }
    side->accepted = make_stream(&sockets[0]);
    side->accepted_count++;
    return true;
}

static void restart(struct side *side)
{
    const struct link_owner owner = {side == &host ? LINK_HOST : LINK_GUEST, on_session, accept_call, side};
    link_destroy(side->link);
    side->link = link_create(side->port, &owner, ERROR_IGNORED);
    assert_non_null(side->link);
}

static void settle(void)
{
    for (int i = 0; i < ROUNDS; i++) {
        assert_true(link_run(host.link) && link_run(guest.link));
    }
}

/* The guest's timer. */
static void reconnect(void)
{
    settle();
    link_announce(guest.link);
    settle();
    assert_true(link_is_up(host.link) && link_is_up(guest.link));
}

static int open_call(struct side *from, const char *service)
{
    int links_end = -1;
    const int ours = make_stream(&links_end);
    assert_int_equal(link_open(from->link, service, &links_end, 1, ERROR_IGNORED), STATUS_OK);
    settle();
    return ours;
}

static void assert_passes(int from, int to)
{
    char text[8] = "";
    assert_int_equal(write(from, "hello", 5), 5);
    settle();
    assert_int_equal(read(to, text, sizeof text), 5);
    assert_string_equal(text, "hello");
}

static void assert_ended(int fd)
{
    char byte = 0;
    assert_int_equal(read(fd, &byte, 1), 0);
}

static int set_up(void **state)
{
    host = guest = (struct side){0};
    host.port = make_stream(&guest.port);
    restart(&host);
    restart(&guest);
    reconnect();
    return 0;
}

static int tear_down(void **state)
{
    link_destroy(host.link);
    link_destroy(guest.link);
    closefrom(STDERR_FILENO + 1);
    return 0;
}

static void test_directions_end_separately(void **state)
{
    const int ours = open_call(&host, "known");
    assert_passes(ours, guest.accepted);
    shutdown(ours, SHUT_WR);
    settle();
    assert_ended(guest.accepted);
    assert_passes(guest.accepted, ours);
    close(guest.accepted);
    settle();
    assert_ended(ours);
    assert_true(host.link->streams == NULL && guest.link->streams == NULL);
}

static void test_refused_call_ends(void **state)
{
    assert_ended(open_call(&host, "unknown"));
    assert_null(host.link->streams);
}

static void test_stalled_stream_blocks_no_other_and_loses_nothing(void **state)
{
    static uint8_t chunk[CHUNK_BYTES];
    const int stalled = open_call(&host, "known"), reader = guest.accepted;
    size_t sent = 0, received = 0;
    for (ssize_t count = 1; count > 0; sent += count > 0 ? (size_t)count : 0) {
        for (size_t i = 0; i < sizeof chunk; i++) {
            chunk[i] = (uint8_t)((sent + i) % 251);
        }
        count = write(stalled, chunk, sizeof chunk);
        settle();
        assert_true(sent < (size_t)8 * LINK_WINDOW_BYTES);
    }
    assert_true(sent > LINK_WINDOW_BYTES);
    const int other = open_call(&host, "known");
    assert_passes(other, guest.accepted);
    close(stalled);
    for (ssize_t count = 0; (count = read(reader, chunk, sizeof chunk)) != 0; settle()) {
        assert_true(count > 0);
        for (ssize_t i = 0; i < count; i++) {
            assert_int_equal(chunk[i], received++ % 251);
        }
    }
    assert_int_equal(received, sent);
}

/* A frame that was cut off must not be completed with the next run's bytes. */
static void test_either_side_restarts_inside_a_frame(void **state)
{
    struct side *sides[] = {&host, &guest};
    for (size_t i = 0; i < 2; i++) {
        struct side *restarted = sides[i], *other = sides[1 - i];
        const struct link_header header = {htole32(FRAME_DATA), htole32(i == 0 ? 0 : LINK_GUEST_STREAM), htole32(100)};
        open_call(restarted, "known");
        assert_int_equal(write(restarted->port, &header, sizeof header), sizeof header);
        restart(restarted);
        reconnect();
        assert_ended(other->accepted);
        const int ours = open_call(other, "known");
        assert_passes(ours, restarted->accepted);
        link_reset(host.link);
        reconnect();
    }
}

static void test_garbage_ends_only_the_session(void **state)
{
    char garbage[CHUNK_BYTES];
    const int ours = open_call(&host, "known"), sessions = host.sessions;
    memset(garbage, 0x5a, sizeof garbage);
    assert_int_equal(write(guest.port, garbage, sizeof garbage), sizeof garbage);
    reconnect();
    assert_ended(ours);
    assert_int_equal(host.sessions, sessions + 1);
}

static void test_data_beyond_the_window_ends_the_session(void **state)
{
    static const char payload[LINK_PAYLOAD_BYTES_MAX];
    const int sessions = host.sessions;
    open_call(&host, "known");
    for (int i = 0; i < 4 * LINK_WINDOW_BYTES / LINK_PAYLOAD_BYTES_MAX && link_is_up(host.link); i++) {
        link__send(guest.link, FRAME_DATA, 0, payload, sizeof payload);
        link__flush(guest.link);
        link_run(host.link);
    }
    assert_false(link_is_up(host.link));
    reconnect();
    assert_int_equal(host.sessions, sessions + 1);
}

static void test_guest_opens_a_limited_number_of_streams(void **state)
{
    for (uint32_t i = 0; i < 2 * LINK_GUEST_STREAMS_MAX; i++) {
        link__send(guest.link, FRAME_OPEN, LINK_GUEST_STREAM | i, "\1known", strlen("\1known"));
    }
    settle();
    assert_int_equal(host.accepted_count, LINK_GUEST_STREAMS_MAX);
    const int ours = open_call(&host, "known");
    assert_passes(ours, guest.accepted);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_directions_end_separately, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_refused_call_ends, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_stalled_stream_blocks_no_other_and_loses_nothing, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_either_side_restarts_inside_a_frame, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_garbage_ends_only_the_session, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_data_beyond_the_window_ends_the_session, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_guest_opens_a_limited_number_of_streams, set_up, tear_down),
    };
    signal(SIGPIPE, SIG_IGN);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
