/* Data between a stream and descriptors arrives complete and in order, and is distinguished from other messages. */
#include "world.h"

#include "proto/rpc/bytes.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/mman.h>

enum { FILE_BYTES = 1300001, MESSAGE_BYTES = 300000 };

static int filled_file(void)
{
    int fd = memfd_create("source", MFD_CLOEXEC);
    uint8_t *data = xmalloc(FILE_BYTES);
    for (size_t i = 0; i < FILE_BYTES; i++) {
        data[i] = (uint8_t)(i * 31 + (i >> 9));
    }
    assert_int_equal(write(fd, data, FILE_BYTES), FILE_BYTES);
    assert_int_equal(lseek(fd, 0, SEEK_SET), 0);
    free(data);
    return fd;
}

static void assert_same(int one, int other)
{
    uint8_t *a = mmap(NULL, FILE_BYTES, PROT_READ, MAP_SHARED, one, 0);
    uint8_t *b = mmap(NULL, FILE_BYTES, PROT_READ, MAP_SHARED, other, 0);
    assert_int_equal(lseek(other, 0, SEEK_END), FILE_BYTES);
    assert_memory_equal(a, b, FILE_BYTES);
    munmap(a, FILE_BYTES);
    munmap(b, FILE_BYTES);
}

static void file_comes_back_whole(void **state)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    ProtobufCMessage *message = NULL;
    int source = filled_file(), target = memfd_create("target", MFD_CLOEXEC);
    struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Operations", "Connect", NULL, NULL, &err);
    arena_init(&arena);
    for (size_t sent = MESSAGE_BYTES, total = 0; sent == MESSAGE_BYTES; total += sent) {
        ssize_t written = 0;
        OK(rpc_send_from(call, source, MESSAGE_BYTES, &sent, &err));
        assert_int_equal(sent, FILE_BYTES - total < MESSAGE_BYTES ? FILE_BYTES - total : MESSAGE_BYTES);
        OK(rpc_recv_to(call, target, &message, &written, &arena, &err));
        assert_null(message);
        assert_int_equal(written, sent);
    }
    assert_same(source, target);
    size_t sent = 1;
    OK(rpc_send_from(call, source, MESSAGE_BYTES, &sent, &err)); /* nothing is left: no message */
    assert_int_equal(sent, 0);

    ssize_t written = 0;
    Covey__V1__StreamFrame frame = COVEY__V1__STREAM_FRAME__INIT;
    frame.id = "7";
    frame.data = (ProtobufCBinaryData){3, (uint8_t *)"abc"};
    OK(rpc_send(call, &frame.base, &err));
    OK(rpc_recv_to(call, target, &message, &written, &arena, &err));
    assert_non_null(message);
    assert_string_equal(((Covey__V1__StreamFrame *)message)->id, "7");
    assert_int_equal(((Covey__V1__StreamFrame *)message)->data.len, 3);
    assert_int_equal(written, 0);
    arena_clear(&arena);
    rpc_call_unref(call);
    close(source);
    close(target);
}

static void descriptor_that_takes_no_more_is_told(void **state)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    ProtobufCMessage *message = NULL;
    size_t sent = 0;
    ssize_t written = 0;
    int source = filled_file(), ends[2];
    struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Operations", "Connect", NULL, NULL, &err);
    arena_init(&arena);
    assert_int_equal(pipe2(ends, O_CLOEXEC), 0);
    close(ends[0]);
    OK(rpc_send_from(call, source, MESSAGE_BYTES, &sent, &err));
    OK(rpc_recv_to(call, ends[1], &message, &written, &arena, &err));
    assert_int_equal(written, -1);
    assert_int_equal(errno, EPIPE);
    assert_int_equal(rpc_send_from(call, ends[1], MESSAGE_BYTES, &sent, &err), STATUS_INTERNAL); /* not for reading */
    arena_clear(&arena);
    rpc_call_unref(call);
    close(source);
    close(ends[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(file_comes_back_whole),
        cmocka_unit_test(descriptor_that_takes_no_more_is_told),
    };
    signal(SIGPIPE, SIG_IGN);
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
