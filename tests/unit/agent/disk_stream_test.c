/* The bytes of disks between servers: both formats, in messages of any size, onto empty and used disks. */
#include "server/agent/transfer/disk_stream.h"
#include "world.h"
#include <endian.h>
#include <stdcountof.h>

enum { KIB = 1024, DISK_BYTES = 4096 * KIB };

static struct {
    char directory[64];
    struct buf bytes;
    size_t position, message_bytes;
    bool ended;
} wire;

static int read_wire(void *ud, const uint8_t **data, size_t *length, struct error *err)
{
    const size_t left = wire.bytes.len - wire.position;
    *data = (const uint8_t *)wire.bytes.data + wire.position;
    *length = left < wire.message_bytes ? left : wire.message_bytes;
    wire.position += *length;
    return STATUS_OK;
}

static int write_wire(void *ud, const void *data, size_t length, struct error *err)
{
    assert_false(wire.ended);
    wire.ended = length == 0;
    if (length > 0) {
        buf_add(&wire.bytes, data, length);
    }
    return STATUS_OK;
}

static const struct rsync_lane lane = {read_wire, write_wire, NULL};

static void reset_wire(size_t message_bytes)
{
    buf_free(&wire.bytes);
    buf_puts(&wire.bytes, "");
    wire.position = 0;
    wire.message_bytes = message_bytes;
    wire.ended = false;
}

/* `script` creates the file `root.img`. Returns the volume's directory. */
static const char *create_disk(const char *name, const char *script)
{
    const char *volume = arena_printf(&w.arena, "%s/%s", wire.directory, name);
    shell(arena_printf(&w.arena, "set -e; rm -rf %s; mkdir -p %s/rootfs; cd %s/rootfs; %s", volume, volume, volume,
                       script));
    return volume;
}

static int64_t used_bytes(const char *volume)
{
    struct stat st;
    assert_int_equal(stat(arena_printf(&w.arena, "%s/rootfs/root.img", volume), &st), 0);
    return (int64_t)st.st_blocks * 512;
}

static void test_round_trips(void **state)
{
    static const char *const targets[] = {": >root.img", "head -c 5M /dev/urandom >root.img",
                                          "cp ../../from/rootfs/root.img .; echo x | dd of=root.img conv=notrunc"};
    static const size_t messages[] = {13, 32 * KIB + 1, DISK_BYTES};
    const char *from =
        create_disk("from", "truncate -s 4M root.img; for at in 0 250 700; do"
                            " dd if=/dev/urandom of=root.img bs=4096 seek=$at count=3 conv=notrunc; done;"
                            " dd if=/dev/zero of=root.img bs=4096 seek=300 count=64 conv=notrunc");
    for (size_t i = 0; i < 6; i++) {
        const bool extents = i % 2 == 0;
        const char *to = create_disk("to", targets[i / 2]);
        reset_wire(messages[i / 2]);
        OK(disk_stream__send(from, extents, &lane, &w.err));
        assert_true(wire.ended);
        assert_true(extents ? wire.bytes.len < DISK_BYTES / 8 : wire.bytes.len == DISK_BYTES);
        OK(disk_stream__receive(to, extents, 0, &lane, &w.err));
        shell(arena_printf(&w.arena, "cmp %s/rootfs/root.img %s/rootfs/root.img", from, to));
        assert_in_range(used_bytes(to), 1, 64 * KIB);
    }
}

static void test_minimum_size(void **state)
{
    const char *to = create_disk("to", "head -c 1M /dev/urandom >root.img");
    reset_wire(KIB);
    buf_puts(&wire.bytes, "short");
    OK(disk_stream__receive(to, false, DISK_BYTES, &lane, &w.err));
    const char *wanted = create_disk("from", "printf short >root.img; truncate -s 4M root.img");
    shell(arena_printf(&w.arena, "cmp %s/rootfs/root.img %s/rootfs/root.img", wanted, to));
}

static void test_damaged_extents(void **state)
{
    enum { NUMBERS_MAX = 5 }; /* the third number of a case may be data */
    static const struct {
        size_t count;
        uint64_t numbers[NUMBERS_MAX];
    } cases[] = {{0, {0}},                 /* nothing */
                 {3, {0, 16, 1}},          /* too little data */
                 {3, {0, 8, 1}},           /* no end */
                 {5, {64, 8, 1, 8, 0}},    /* backwards */
                 {2, {UINT64_MAX, 0}},     /* beyond any file */
                 {2, {INT64_MAX, 8}},      /* likewise */
                 {3, {DISK_BYTES, 0, 1}}}; /* data after the end */
    for (size_t i = 0; i < countof(cases); i++) {
        reset_wire(KIB);
        for (size_t k = 0; k < cases[i].count; k++) {
            buf_add(&wire.bytes, &(uint64_t){htobe64(cases[i].numbers[k])}, sizeof(uint64_t));
        }
        FAILS(STATUS_DATA_LOSS, "incomplete or out of order",
              disk_stream__receive(create_disk("to", ": >root.img"), true, 0, &lane, &w.err));
    }
}

static int setup(void **state)
{
    arena_init(&w.arena);
    snprintf(wire.directory, sizeof wire.directory, "/tmp/covey-disk-test-XXXXXX");
    return mkdtemp(wire.directory) != NULL ? 0 : -1;
}

static int teardown(void **state)
{
    buf_free(&wire.bytes);
    arena_clear(&w.arena);
    return dir_remove_all(wire.directory, &w.err);
}

int main(void)
{
    (void)world_setup; /* no agent is needed */
    (void)world_teardown;
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_round_trips), cmocka_unit_test(test_minimum_size),
                                       cmocka_unit_test(test_damaged_extents)};
    return cmocka_run_group_tests(tests, setup, teardown);
}
