/* Hard links that a client lists for a migration. */
#include "server/agent/transfer/hard_links.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zlib.h>

static int unpack(const char *texts, size_t len, struct buf *list)
{
    uint8_t packed[512];
    uLongf size = sizeof packed;
    assert_int_equal(compress(packed, &size, (const Bytef *)texts, len), Z_OK);
    return hard_links__unpack(packed, size, list, ERROR_IGNORED);
}

static void write_file(const char *path, const char *text)
{
    const struct timespec times[] = {{.tv_sec = 1}, {.tv_sec = 1}};
    assert_int_equal(file_write_atomic(path, text, strlen(text), 0644, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(utimensat(AT_FDCWD, path, times, 0), 0);
}

static int links_of(const char *path)
{
    struct stat file;
    return stat(path, &file) == 0 ? (int)file.st_nlink : 0;
}

static void invalid_lists_are_refused(void **state)
{
    struct buf list = {0};
    assert_int_equal(hard_links__unpack((const uint8_t *)"text", 4, &list, ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
    assert_int_equal(unpack("\0a", sizeof "\0a", &list), STATUS_INVALID_ARGUMENT);
    buf_free(&list);
    assert_int_equal(unpack("\0a\0b\0c", sizeof "\0a\0b\0c" - 1, &list), STATUS_INVALID_ARGUMENT);
    buf_free(&list);
}

static void only_equal_files_of_the_volume_are_linked(void **state)
{
    static const char texts[] = "\0a\0b\0"
                                "\0a\0longer\0"
                                "snap\0a\0c\0"
                                "\0../outside\0c\0"
                                "\0up/outside\0c\0"
                                "\0a\0missing";
    static const char *const names[] = {"rootfs/a", "rootfs/b", "rootfs/c", "outside", "rootfs/longer", "rootfs/up"};
    char volume[] = "/tmp/hard-links-XXXXXX";
    struct buf list = {0};
    const struct hard_links links = {&list, ""};
    assert_true(mkdtemp(volume) != NULL && chdir(volume) == 0 && mkdir("rootfs", 0700) == 0);
    assert_int_equal(symlink("..", "rootfs/up"), 0);
    for (size_t i = 0; i < 5; i++) {
        write_file(names[i], i < 4 ? "same" : "not the same");
    }
    assert_int_equal(unpack(texts, sizeof texts, &list), STATUS_OK);
    assert_int_equal(hard_links__join(&links, volume, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(links_of("rootfs/b"), 2);
    assert_int_equal(links_of("rootfs/c") + links_of("rootfs/longer") + links_of("outside"), 3);

    assert_int_equal(link("rootfs/c", "rootfs/d"), 0);
    assert_int_equal(hard_links__separate(&links, volume, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(links_of("rootfs/b"), 2);
    assert_int_equal(links_of("rootfs/c") + links_of("rootfs/d"), 1);

    unlink("rootfs/d");
    for (size_t i = 0; i < countof(names); i++) {
        unlink(names[i]);
    }
    assert_true(rmdir("rootfs") == 0 && chdir("/") == 0 && rmdir(volume) == 0);
    buf_free(&list);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(invalid_lists_are_refused),
                                       cmocka_unit_test(only_equal_files_of_the_volume_are_linked)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
