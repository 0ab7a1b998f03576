/* When a daemon dies during a call, the error describes the daemon rather than gRPC's sockets. */
#include "world.h"

#include <sys/socket.h>
#include <sys/un.h>

enum {
    PREFACE_BYTES = 24,
    FRAME_HEAD_BYTES = 9,
    TYPE_HEADERS = 1,
    TYPE_SETTINGS = 4,
    LAST = 5 /* of the stream, and of its headers */
};

static void read_all(int fd, uint8_t *out, size_t size)
{
    for (size_t done = 0; done < size;) {
        ssize_t n = read(fd, out + done, size - done);
        assert_true(n > 0);
        done += (size_t)n;
    }
}

struct daemon {
    int fd;
    bool answers; /* responds only that the call was cancelled */
};

/* Takes one call and ends it. */
static void *end_call(void *arg)
{
    static const uint8_t settings[FRAME_HEAD_BYTES] = {[3] = TYPE_SETTINGS};
    static const char fields[] = "\x88\0\x0c"
                                 "content-type\x10"
                                 "application/grpc\0\x0b"
                                 "grpc-status\x01"
                                 "1";
    static const uint8_t head[FRAME_HEAD_BYTES] = {[2] = sizeof(fields) - 1, [3] = TYPE_HEADERS, [4] = LAST, [8] = 1};
    static uint8_t bytes[1 << 16];
    const struct daemon *daemon = arg;
    int fd = accept(daemon->fd, NULL, NULL);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, settings, sizeof(settings)), sizeof(settings));
    read_all(fd, bytes, PREFACE_BYTES);
    for (uint8_t type = 0; type != TYPE_HEADERS;) {
        read_all(fd, bytes, FRAME_HEAD_BYTES);
        size_t len = (size_t)bytes[0] << 16 | (size_t)bytes[1] << 8 | bytes[2];
        type = bytes[3];
        assert_true(len <= sizeof(bytes));
        read_all(fd, bytes, len);
    }
    if (daemon->answers) {
        assert_int_equal(write(fd, head, sizeof(head)), sizeof(head));
        assert_int_equal(write(fd, fields, sizeof(fields) - 1), sizeof(fields) - 1);
        while (read(fd, bytes, sizeof(bytes)) > 0) { /* until the client has gone */
        }
    }
    close(fd);
    return NULL;
}

static void call_that_ends(bool answers, struct error *err)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    struct daemon daemon = {socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0), answers};
    pthread_t thread;
    snprintf(address.sun_path, sizeof(address.sun_path), "%s/dying", w.dir);
    assert_int_equal(bind(daemon.fd, (const struct sockaddr *)&address, sizeof(address)), 0);
    assert_int_equal(listen(daemon.fd, 1), 0);
    assert_int_equal(pthread_create(&thread, NULL, end_call, &daemon), 0);
    struct rpc_channel *channel = rpc_channel_unix(address.sun_path);
    (void)get(channel, "x", NULL, NULL, err);
    rpc_channel_unref(channel);
    pthread_join(thread, NULL);
    close(daemon.fd);
    unlink(address.sun_path);
}

static void death_is_told(void **state)
{
    struct error err = ERROR_INIT;
    call_that_ends(false, &err);
    assert_int_equal(err.code, STATUS_UNAVAILABLE);
    assert_string_equal(err.text, "the connection to the daemon broke");
}

static void stop_is_told(void **state)
{
    struct error err = ERROR_INIT;
    call_that_ends(true, &err);
    assert_int_equal(err.code, STATUS_CANCELLED);
    assert_string_equal(err.text, "the daemon stopped before it answered");
}

/* The handler has called another member, which stopped. Clients repeat a call only after UNAVAILABLE. */
static void stop_of_another_member_is_no_cancellation(void **state)
{
    struct error err = ERROR_INIT;
    assert_int_equal(get(w.to_local, "dropped", NULL, NULL, &err), STATUS_UNAVAILABLE);
    assert_string_equal(err.text, "node2 stopped before it answered");
}

/* A caller that cancels its own call is not told that the daemon stopped. */
static void own_end_is_told(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_call *call = open_watch(w.to_local, "100000", false, NULL);
    rpc_cancel(call);
    assert_int_equal(rpc_status(call, &err), STATUS_CANCELLED);
    assert_string_equal(err.text, "the call was cancelled");
    rpc_call_unref(call);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(death_is_told),
        cmocka_unit_test(stop_is_told),
        cmocka_unit_test(stop_of_another_member_is_no_cancellation),
        cmocka_unit_test(own_end_is_told),
    };
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
