/* Both ends of a disk's copy in a live move, connected by gRPC. The test takes the place of QEMU. */
#include "covey/internal/v1/machine_stream.rpc.h"
#include "server/agent/system/host_context.h"
#include "server/agent/transfer/disk_digests.h"
#include "server/agent/transfer/disk_relay.h"
#include <endian.h>
#include <fcntl.h>
#include <linux/nbd.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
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
    atomic_bool unreadable;
} world = {.directory = "/tmp/covey-relay-XXXXXX"};

static int copy_disk(struct rpc_call *call, const Frame *unused, Covey__V1__Empty **response, struct error *err,
                     void *ud)
{
    ProtobufCMessage *first = NULL;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk_relay__receive(call, world.target, (const Frame *)first, err);
}

static int digest_disk(struct rpc_call *call, const Covey__Internal__V1__DigestDiskRequest *request,
                       Covey__Internal__V1__DiskDigests **response, struct error *err, void *ud)
{
    char *path = xasprintf("/proc/self/fd/%d", world.target);
    const int file = open(path, O_RDONLY | O_CLOEXEC);
    const int status = disk_digests__serve(call, world.unreadable ? -1 : file, request->key, err);
    close(file);
    free(path);
    return status;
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
static struct disk_relay *start_relay(int file, bool differences, int *socket)
{
    struct error err = ERROR_INIT;
    Frame first = COVEY__INTERNAL__V1__DISK_FRAME__INIT;
    char greeting[GREETING_BYTES];
    first.differences = differences;
    struct disk_relay *relay = disk_relay__open(world.channel, &first, file, DISK_BYTES, socket, &err);
    assert_non_null(relay);
    assert_int_equal(recv(*socket, greeting, sizeof greeting, MSG_WAITALL), sizeof greeting);
    assert_int_equal(disk_relay__start(relay, &err), STATUS_OK);
    return relay;
}

/* Returns whether the request was acknowledged. Without `data`, it is a discard. */
static bool mirror_range(int socket, int64_t offset, uint32_t length, const uint8_t *data)
{
    const struct nbd_request request = {.magic = htobe32(NBD_REQUEST_MAGIC),
                                        .type = htobe32(data != NULL ? NBD_CMD_WRITE : NBD_CMD_TRIM),
                                        .from = htobe64((uint64_t)offset),
                                        .len = htobe32(length)};
    struct nbd_reply reply;
    return write(socket, &request, sizeof request) == sizeof request &&
           (data == NULL || write(socket, data, length) == length) &&
           recv(socket, &reply, sizeof reply, MSG_WAITALL) == sizeof reply;
}

static bool mirror_block(int socket, int64_t offset, const uint8_t *data)
{
    return mirror_range(socket, offset, BLOCK_BYTES, data);
}

/* The guest writes just ahead of the copy, into data that was read but not yet sent. */
static void test_older_data_never_replaces_a_write(void **state)
{
    struct error err = ERROR_INIT;
    const int source = make_disk();
    uint8_t *ours = map_disk(source), *theirs = map_disk(world.target);
    int socket = -1;
    memset(ours, 'a', DISK_BYTES);
    struct disk_relay *relay = start_relay(source, false, &socket);
    struct relay_progress progress = {0};
    for (int64_t i = 0; !progress.copied; i++) {
        progress = (struct relay_progress){.copied = true};
        assert_int_equal(disk_relay__look(relay, &progress, &err), STATUS_OK);
        const int64_t offset = (progress.position + (2 << 20) + i % 1000 * BLOCK_BYTES) % DISK_BYTES;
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

static uint32_t roll(uint32_t limit)
{
    static uint64_t seed = 1;
    seed = seed * 6364136223846793005U + 1442695040888963407U;
    return (uint32_t)(seed >> 33) % limit;
}

/* Writes zeros or one of two other bytes, or discards, so that equal contents often come back. Mirrors the change
 * unless `socket` is -1. */
static void change_range(int file, int64_t offset, uint32_t length_max, int socket)
{
    static uint8_t data[1 << 20];
    const uint32_t wanted = (1 + roll(length_max / BLOCK_BYTES)) * BLOCK_BYTES, kind = roll(4);
    const uint32_t length = wanted < DISK_BYTES - offset ? wanted : (uint32_t)(DISK_BYTES - offset);
    memset(data, (int)kind, length);
    if (kind == 3) {
        assert_int_equal(fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offset, length), 0);
    } else {
        assert_int_equal(pwrite(file, data, length, offset), length);
    }
    assert_true(socket < 0 || mirror_range(socket, offset, length, kind == 3 ? NULL : data));
}

static void expect_same_contents(int source)
{
    static uint8_t ours[1 << 20], theirs[1 << 20];
    for (off_t at = 0; at < DISK_BYTES; at += (off_t)sizeof ours) {
        assert_int_equal(pread(source, ours, sizeof ours, at), pread(world.target, theirs, sizeof theirs, at));
        assert_true(memcmp(ours, theirs, sizeof ours) == 0);
    }
}

/* Both disks begin with data and holes of their own. The guest writes and discards around the copy's position. */
static void test_differences_during_writes_and_discards(void **state)
{
    struct error err = ERROR_INIT;
    const int source = make_disk();
    int socket = -1;
    for (int i = 0; i < 600; i++) {
        change_range(i % 2 == 0 ? source : world.target, (int64_t)roll(DISK_BYTES / BLOCK_BYTES) * BLOCK_BYTES, 1 << 20,
                     -1);
    }
    struct disk_relay *relay = start_relay(source, true, &socket);
    for (struct relay_progress progress = {0}; !progress.copied;) {
        progress = (struct relay_progress){.copied = true};
        assert_int_equal(disk_relay__look(relay, &progress, &err), STATUS_OK);
        change_range(source, (progress.position + (int64_t)roll(4096) * BLOCK_BYTES) % DISK_BYTES, 16 << 10, socket);
    }
    disk_relay__finish(relay);
    assert_int_equal(disk_relay__await(relay, WAIT_MS, &err), STATUS_OK);
    expect_same_contents(source);
    disk_relay__destroy(relay);
    close(socket);
}

static void await_copy(struct disk_relay *relay, int status, struct error *err)
{
    struct relay_progress progress = {.copied = true};
    while (disk_relay__look(relay, &progress, err) == STATUS_OK && !progress.copied) {
        progress.copied = true;
        usleep(1000);
    }
    disk_relay__finish(relay);
    assert_int_equal(disk_relay__await(relay, WAIT_MS, err), status);
}

static void test_differences_restore_holes(void **state)
{
    struct error err = ERROR_INIT;
    struct stat ours, theirs;
    const int source = make_disk();
    uint8_t *former = map_disk(world.target);
    int socket = -1;
    memset(former, 'a', DISK_BYTES);
    munmap(former, DISK_BYTES);
    assert_int_equal(pwrite(source, "a", 1, DISK_BYTES / 2), 1);
    struct disk_relay *relay = start_relay(source, true, &socket);
    await_copy(relay, STATUS_OK, &err);
    expect_same_contents(source);
    assert_int_equal(fstat(source, &ours) | fstat(world.target, &theirs), 0);
    assert_true(theirs.st_blocks <= ours.st_blocks);
    disk_relay__destroy(relay);
    close(socket);
}

/* Missing digests must not count as holes. */
static void test_differences_fail_without_digests(void **state)
{
    struct error err = ERROR_INIT;
    int socket = -1;
    world.unreadable = true;
    struct disk_relay *relay = start_relay(make_disk(), true, &socket);
    await_copy(relay, STATUS_ABORTED, &err);
    assert_non_null(strstr(err.text, "The target failed to find its data"));
    world.unreadable = false;
    disk_relay__destroy(relay);
    close(socket);
}

static void test_source_refuses_range_outside(void **state)
{
    struct error err = ERROR_INIT;
    const uint8_t block[BLOCK_BYTES] = {0};
    int socket = -1;
    struct disk_relay *relay = start_relay(make_disk(), false, &socket);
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
    for (size_t i = 0; i < countof(frames); i++) {
        assert_int_equal(rpc_send(call, &frames[i].base, &err), STATUS_OK);
    }
    rpc_half_close(call);
    assert_int_equal(rpc_status(call, &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(lseek(world.target, 0, SEEK_END), DISK_BYTES);
    rpc_call_unref(call);
}

static int set_up(void **state)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_MachineStreams, CopyDisk, copy_disk),
                                                  RPC_METHOD(Internal_MachineStreams, DigestDisk, digest_disk)};
    registry_init();
    rpc_init();
    rpc_bind(SERVICE, bindings, countof(bindings), NULL);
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
                                       cmocka_unit_test(test_differences_during_writes_and_discards),
                                       cmocka_unit_test(test_differences_restore_holes),
                                       cmocka_unit_test(test_differences_fail_without_digests),
                                       cmocka_unit_test(test_target_refuses_range_outside),
                                       cmocka_unit_test(test_source_refuses_range_outside)};
    signal(SIGPIPE, SIG_IGN);
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
