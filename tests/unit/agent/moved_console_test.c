/* The console log of a machine that arrives in a live move. Needs no root. */
#include "server/agent/transfer/moved_console.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
/* cmocka needs the headers above */
#include <cmocka.h>

static char directory[sizeof "/tmp/covey-console-XXXXXX"];

static void put(const char *name, const char *text)
{
    assert_int_equal(file_write_atomic(name, text, strlen(text), 0600, ERROR_IGNORED), STATUS_OK);
}

static void expect(const char *name, const char *text)
{
    struct buf content = {0};
    assert_int_equal(file_read(name, 1 << 20, &content, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(content.data, text);
    buf_free(&content);
}

static void update(const char *text, bool last)
{
    const struct buf output = {.data = (char *)text, .len = strlen(text)};
    assert_int_equal(moved_console__update(directory, &output, last, ERROR_IGNORED), STATUS_OK);
}

static void complete(const char *text)
{
    update(text, true);
}

/* Leaves the directory as it is when the guest has continued on the target. */
static int arrive(void **state)
{
    strcpy(directory, "/tmp/covey-console-XXXXXX");
    assert_non_null(mkdtemp(directory));
    assert_int_equal(chdir(directory), 0);
    put("./console.log.1", "rotated ");
    put("./console.log", "copied ");
    assert_int_equal(moved_console__prepare(directory, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(access("console.log", F_OK), -1);
    put("./console.log", "target");
    return 0;
}

static int clean_up(void **state)
{
    return dir_remove_all(directory, ERROR_IGNORED);
}

static void test_completion(void **state)
{
    assert_int_equal(moved_console__prepare(directory, ERROR_IGNORED), STATUS_OK);
    expect("console.log.1", "rotated copied ");
    update("rotated copied paused ", false);
    expect("console.log.1", "rotated copied paused ");
    complete("copied late ");
    complete("repeated");
    expect("console.log.1", "copied late ");
    expect("console.log", "target");
}

static void test_newer_output_stays(void **state)
{
    assert_int_equal(rename("console.log", "console.log.1"), 0);
    complete("rotated copied late ");
    expect("console.log.1", "target");
}

static void test_cleared_log_stays_empty(void **state)
{
    assert_int_equal(unlink("console.log.1"), 0);
    complete("rotated copied late ");
    assert_int_equal(access("console.log.1", F_OK), -1);
}

static void test_moves_do_not_grow_the_log(void **state)
{
    enum { KEPT_BYTES = 256 << 10 };
    char *text = xasprintf("dropped%*s", KEPT_BYTES, "end");
    complete(text);
    expect("console.log.1", text + strlen("dropped"));
    free(text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_completion, arrive, clean_up),
        cmocka_unit_test_setup_teardown(test_newer_output_stays, arrive, clean_up),
        cmocka_unit_test_setup_teardown(test_cleared_log_stays_empty, arrive, clean_up),
        cmocka_unit_test_setup_teardown(test_moves_do_not_grow_the_log, arrive, clean_up),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
