/* The filter for QEMU's stream drops only the records of zero pages that the target already has. */
#include "server/agent/qemu/state/state_filter.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
/* cmocka needs the headers above */
#include <cmocka.h>

enum { PAGE_BYTES = 4096, FILL = 0x02, BLOCKS = 0x04, PAGE = 0x08, END = 0x10, SAME_BLOCK = 0x20, SECTION = 2 };

/* The filter's input, and its expected output. */
static struct buf input, expected;

static void put(const void *data, size_t size, bool stays)
{
    buf_add(&input, data, size);
    if (stays) {
        buf_add(&expected, data, size);
    }
}

static void put_number(uint64_t number, size_t bytes, bool stays)
{
    while (bytes-- > 0) {
        put(&(uint8_t){(uint8_t)(number >> 8 * bytes)}, 1, stays);
    }
}

static void put_name(const char *name)
{
    put_number(strlen(name), 1, true);
    put(name, strlen(name), true);
}

static void put_record(const char *block, uint64_t page, uint64_t flags, bool stays)
{
    put_number(page * PAGE_BYTES | flags | (block == NULL ? SAME_BLOCK : 0), 8, stays);
    if (block != NULL) {
        put_name(block);
    }
}

static void put_fill(const char *block, uint64_t page, uint8_t byte, bool stays)
{
    put_record(block, page, FILL, stays);
    put_number(byte, 1, stays);
}

/* Its data looks like records of zero pages. */
static void put_page(const char *block, uint64_t page)
{
    put_record(block, page, PAGE, true);
    for (size_t i = 0; i < PAGE_BYTES / 16; i++) {
        put_number((uint64_t)900 * PAGE_BYTES | FILL | SAME_BLOCK, 8, true);
        put_number(0, 8, true);
    }
}

static void next_section(void)
{
    put_number(END, 8, true);
    put_number(0x7e, 1, true);
    put_number(SECTION, 4, true);
    put_number(2, 1, true);
    put_number(SECTION, 4, true);
}

static int begin_stream(void **state)
{
    buf_free(&input);
    buf_free(&expected);
    put("QEVM\0\0\0\3\7\0\0\0\3q35\1", 17, true);
    put_number(SECTION, 4, true);
    put_name("ram");
    put_number(4, 8, true);
    put_number((uint64_t)1001 * PAGE_BYTES | BLOCKS, 8, true);
    put_name("mem0");
    put_number((uint64_t)1000 * PAGE_BYTES, 8, true);
    put_name("pc.bios");
    put_number(PAGE_BYTES, 8, true);
    next_section();
    return 0;
}

/* Each packet is one read of the filter. */
static void *feed(void *ud)
{
    const int *arguments = ud;
    const size_t step = (size_t)arguments[1];
    for (size_t at = 0; at < input.len; at += step) {
        send(arguments[0], input.data + at, input.len - at < step ? input.len - at : step, MSG_NOSIGNAL);
    }
    close(arguments[0]);
    return NULL;
}

static void *filter(void *ud)
{
    static struct host host;
    const int *ends = ud;
    state_filter__run(&host, ends[0], ends[1]);
    close(ends[0]);
    close(ends[1]);
    return NULL;
}

static void expect_output(void)
{
    static const int steps[] = {1, 7, 4099, 100000};
    for (size_t i = 0; i < countof(steps); i++) {
        int in[2], out[2];
        pthread_t feeder, worker;
        struct buf output = {0};
        char data[PAGE_BYTES];
        assert_int_equal(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, in) | socketpair(AF_UNIX, SOCK_STREAM, 0, out), 0);
        int feeding[] = {in[0], steps[i]}, filtering[] = {in[1], out[0]};
        assert_int_equal(
            pthread_create(&feeder, NULL, feed, feeding) | pthread_create(&worker, NULL, filter, filtering), 0);
        for (ssize_t count; (count = read(out[1], data, sizeof data)) > 0;) {
            buf_add(&output, data, (size_t)count);
        }
        pthread_join(feeder, NULL);
        pthread_join(worker, NULL);
        close(out[1]);
        assert_int_equal(output.len, expected.len);
        assert_memory_equal(output.data, expected.data, expected.len);
        buf_free(&output);
    }
}

static void test_drops_only_untouched_pages(void **state)
{
    put_fill("mem0", 0, 0, true); /* it names the block */
    put_fill(NULL, 1, 0, false);
    put_page(NULL, 2);
    put_fill(NULL, 3, 0, false);
    put_fill(NULL, 4, 0xff, true);
    next_section();
    put_fill(NULL, 5, 0, false);
    put_page("/objects/module1", 0);
    put_fill(NULL, 1, 0, false);
    put_page("pc.bios", 0);
    put_fill(NULL, 1, 0, true); /* the target has loaded its own ROM */
    next_section();
    put_page("mem0", 1); /* the guest has cleared pages that were sent */
    put_fill(NULL, 2, 0, true);
    put_fill(NULL, 4, 0, true);
    put_fill(NULL, 6, 0, false);
    expect_output();
}

static void test_passes_everything_after_an_unknown_record(void **state)
{
    put_page("mem0", 0);
    put_fill(NULL, 1, 0, false);
    put_record(NULL, 2, 0x40, true);
    put_fill(NULL, 3, 0, true);
    expect_output();
}

static void test_passes_a_truncated_record(void **state)
{
    put_page("mem0", 0);
    put_record(NULL, 1, FILL, true);
    expect_output();
}

static void test_ends_with_its_reader(void **state)
{
    int in[2], out[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, in) | socketpair(AF_UNIX, SOCK_STREAM, 0, out), 0);
    close(out[1]);
    filter((int[]){in[1], out[0]});
    assert_int_equal(read(in[0], &(char){0}, 1), 0);
    close(in[0]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_drops_only_untouched_pages, begin_stream),
        cmocka_unit_test_setup(test_passes_everything_after_an_unknown_record, begin_stream),
        cmocka_unit_test_setup(test_passes_a_truncated_record, begin_stream),
        cmocka_unit_test(test_ends_with_its_reader)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
