/* Both ends of a disk's copy in a live move, connected by gRPC. The test takes the place of QEMU. */
#include "covey/internal/v1/machine_stream.rpc.h"
#include "server/agent/system/host_context.h"
#include "server/agent/transfer/disk_relay.h"
#include <endian.h>
#include <fcntl.h>
#include <linux/nbd.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>
/* cmocka needs the headers above */
#include <cmocka.h>

#define SERVICE "covey.internal.v1.MachineStreams"

typedef Covey__Internal__V1__DiskFrame Frame;

enum { DISK_BYTES = 64 << 20, BLOCK_BYTES = 512, GREETING_BYTES = 152, WAIT_MS = 60 * 1000 };

static struct {
    char directory[32];
    struct rpc_server *server;
    struct rpc_channel *channel;
    int target;
} world = {.directory = "/tmp/covey-relay-XXXXXX"};

static int copy_disk(struct rpc_call *call, const Frame *unused, Covey__V1__Empty **response, struct error *err,
                     void *ud)
{
    ProtobufCMessage *first = NULL;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk_relay__receive(call, world.target, ((const Frame *)first)->size, err);
}

static int make_disk(void)
{
    const int file = memfd_create("disk", MFD_CLOEXEC);
    assert_int_equal(ftruncate(file, DISK_BYTES), 0);
    return file;
}

static uint8_t *map_disk(int file)
{
    uint8_t *data = mmap(NULL, DISK_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    assert_true(data != MAP_FAILED);
    return data;
}

/* Takes `file`. */
static struct disk_relay *start_relay(int file, int *socket)
{
    struct error err = ERROR_INIT;
    Frame first = COVEY__INTERNAL__V1__DISK_FRAME__INIT;
    char greeting[GREETING_BYTES];
    struct disk_relay *relay = disk_relay__open(world.channel, &first, file, DISK_BYTES, socket, &err);
    assert_non_null(relay);
    assert_int_equal(recv(*socket, greeting, sizeof greeting, MSG_WAITALL), sizeof greeting);
    assert_int_equal(disk_relay__start(relay, &err), STATUS_OK);
    return relay;
}

/* Returns whether the write was acknowledged. */
static bool mirror_block(int socket, int64_t offset, const uint8_t *data)
{
    const struct nbd_request request = {.magic = htobe32(NBD_REQUEST_MAGIC),
                                        .type = htobe32(NBD_CMD_WRITE),
                                        .from = htobe64((uint64_t)offset),
                                        .len = htobe32(BLOCK_BYTES)};
    struct nbd_reply reply;
    return write(socket, &request, sizeof request) == sizeof request &&
           write(socket, data, BLOCK_BYTES) == BLOCK_BYTES &&
           recv(socket, &reply, sizeof reply, MSG_WAITALL) == sizeof reply;
}

/* The guest writes just ahead of the copy, into data that was read but not yet sent. */
static void test_older_data_never_replaces_a_write(void **state)
{
    struct error err = ERROR_INIT;
    const int source = make_disk();
    uint8_t *ours = map_disk(source), *theirs = map_disk(world.target);
    int socket = -1;
    memset(ours, 'a', DISK_BYTES);
    struct disk_relay *relay = start_relay(source, &socket);
    struct relay_progress progress = {0};
    for (int64_t i = 0; !progress.copied; i++) {
        progress = (struct relay_progress){.copied = true};
        assert_int_equal(disk_relay__look(relay, &progress, &err), STATUS_OK);
        const int64_t offset = (progress.sent + (2 << 20) + i % 1000 * BLOCK_BYTES) % DISK_BYTES;
        memset(ours + offset, (int)('b' + i % 20), BLOCK_BYTES);
        assert_true(mirror_block(socket, offset, ours + offset));
    }
    disk_relay__finish(relay);
    assert_int_equal(disk_relay__await(relay, WAIT_MS, &err), STATUS_OK);
    assert_true(memcmp(ours, theirs, DISK_BYTES) == 0);
    disk_relay__destroy(relay);
    close(socket);
    munmap(ours, DISK_BYTES);
    munmap(theirs, DISK_BYTES);
}

static void test_source_refuses_range_outside(void **state)
{
    struct error err = ERROR_INIT;
    const uint8_t block[BLOCK_BYTES] = {0};
    int socket = -1;
    struct disk_relay *relay = start_relay(make_disk(), &socket);
    assert_false(mirror_block(socket, DISK_BYTES - 1, block));
    assert_int_equal(disk_relay__await(relay, WAIT_MS, &err), STATUS_ABORTED);
    assert_non_null(strstr(err.text, "invalid request"));
    disk_relay__destroy(relay);
    close(socket);
}

static void test_target_refuses_range_outside(void **state)
{
    struct error err = ERROR_INIT;
    Frame frames[] = {COVEY__INTERNAL__V1__DISK_FRAME__INIT, COVEY__INTERNAL__V1__DISK_FRAME__INIT,
                      COVEY__INTERNAL__V1__DISK_FRAME__INIT};
    frames[0].size = DISK_BYTES;
    frames[1].offset = DISK_BYTES - 1;
    frames[2].data = (ProtobufCBinaryData){2, (uint8_t *)"ab"};
    struct rpc_call *call = rpc_open(world.channel, SERVICE, "CopyDisk", NULL, NULL, &err);
    for (size_t i = 0; i < sizeof frames / sizeof *frames; i++) {
        assert_int_equal(rpc_send(call, &frames[i].base, &err), STATUS_OK);
    }
    rpc_half_close(call);
    assert_int_equal(rpc_status(call, &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(lseek(world.target, 0, SEEK_END), DISK_BYTES);
    rpc_call_unref(call);
}

static int set_up(void **state)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_MachineStreams, CopyDisk, copy_disk)};
    registry_init();
    rpc_init();
    rpc_bind(SERVICE, bindings, 1, NULL);
    assert_non_null(mkdtemp(world.directory));
    char *path = xasprintf("%s/socket", world.directory);
    world.server = rpc_server_listen_unix(path, -1, ERROR_IGNORED);
    world.channel = rpc_channel_unix(path);
    world.target = make_disk();
    free(path);
    return world.server != NULL ? 0 : -1;
}

static int tear_down(void **state)
{
    rpc_channel_unref(world.channel);
    rpc_server_destroy(world.server, WAIT_MS);
    rpc_shutdown();
    close(world.target);
    return dir_remove_all(world.directory, ERROR_IGNORED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_older_data_never_replaces_a_write),
                                       cmocka_unit_test(test_target_refuses_range_outside),
                                       cmocka_unit_test(test_source_refuses_range_outside)};
    signal(SIGPIPE, SIG_IGN);
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
