/* The target's copy of a disk in a live move must be the result of all changes in their order. */
#include "server/agent/transfer/disk_writer.h"
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
/* cmocka needs the headers above */
#include <cmocka.h>

enum { DISK_BYTES = (24 << 20) + 512, CHANGES = 3000, LARGE_EVERY = 50 };

/* /var/tmp is more likely than /tmp to have direct I/O. */
static int make_disk(int mode)
{
    char path[] = "/var/tmp/covey-disk-writer-XXXXXX";
    const int created = mkstemp(path), file = open(path, mode | O_CLOEXEC);
    assert_true(created >= 0 && file >= 0 && unlink(path) == 0 && ftruncate(created, DISK_BYTES) == 0);
    close(created);
    return file;
}

static void assert_contents(int file, const uint8_t *expected)
{
    uint8_t *found = xmalloc(DISK_BYTES);
    assert_int_equal(fcntl(file, F_SETFL, 0), 0);
    assert_int_equal(pread(file, found, DISK_BYTES, 0), DISK_BYTES);
    assert_true(memcmp(found, expected, DISK_BYTES) == 0);
    free(found);
}

/* Large aligned writes, which are direct, overlap with small ones, which are cached, and with holes. */
static void test_order(void **state)
{
    struct error err = ERROR_INIT;
    uint8_t *expected = xmalloc(DISK_BYTES);
    unsigned seed = 1;
    const int file = make_disk(O_RDWR);
    struct disk_writer *writer = disk_writer__create(file, &err);
    memset(expected, 'a', DISK_BYTES);
    assert_int_equal(disk_writer__write(writer, 0, expected, DISK_BYTES, &err), STATUS_OK);
    for (int i = 1; i <= CHANGES; i++) {
        const bool large = i > CHANGES / 2 && i % LARGE_EVERY == 0; /* before them, a batch fills with small ones */
        const size_t unit = large ? 4096 : 512, length = unit * (size_t)(rand_r(&seed) % (large ? 400 : 9));
        const size_t offset = unit * ((size_t)rand_r(&seed) % ((4 << 20) / unit));
        const bool zeros = rand_r(&seed) % 8 == 0;
        memset(expected + offset, zeros ? 0 : 1 + i % 255, length);
        assert_int_equal(zeros ? disk_writer__zero(writer, (int64_t)offset, (int64_t)length, &err)
                               : disk_writer__write(writer, (int64_t)offset, expected + offset, length, &err),
                         STATUS_OK);
    }
    assert_int_equal(disk_writer__finish(writer, &err), STATUS_OK);
    disk_writer__destroy(writer);
    assert_contents(file, expected);
    close(file);
    free(expected);
}

static void test_failure(void **state)
{
    struct error err = ERROR_INIT;
    uint8_t *data = xcalloc(1, DISK_BYTES);
    const int file = make_disk(O_RDONLY);
    struct disk_writer *writer = disk_writer__create(file, &err);
    assert_int_equal(disk_writer__write(writer, 0, data, 1, &err), STATUS_OK); /* it is only queued */
    assert_int_not_equal(disk_writer__finish(writer, &err), STATUS_OK);
    assert_non_null(strstr(err.text, "The target failed to write"));
    disk_writer__destroy(writer);

    writer = disk_writer__create(file, &err); /* a caller that waits for space gets the error too */
    assert_int_not_equal(disk_writer__write(writer, 0, data, DISK_BYTES, &err), STATUS_OK);
    disk_writer__destroy(writer);
    close(file);
    free(data);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_order), cmocka_unit_test(test_failure)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
