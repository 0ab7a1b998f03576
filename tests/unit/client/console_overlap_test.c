/* The overlap between a console's log and its stream. */
#include "client/cli/commands/instances/console_overlap.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

/* Returns the part of the stream that is left to print, or NULL if the log lacks the stream. */
static const char *find_rest(const char *printed, const char *later, const char *stream)
{
    struct buf log = {0};
    size_t repeated = 0;
    buf_printf(&log, "%s%s", printed, later);
    const struct buf received = {.data = (char *)stream, .len = strlen(stream)};
    const bool found = console_overlap_find(&log, strlen(printed), &received, &repeated);
    buf_free(&log);
    return found ? stream + repeated : NULL;
}

static void printed_output_is_skipped(void **state)
{
    assert_string_equal(find_rest("1\n2\n", "3\n4\n", "2\n3\n"), "3\n");
    assert_string_equal(find_rest("1\n2\n3\n", "", "2\n"), "");
    assert_string_equal(find_rest("1\r\n2\r\n", "3\r\n", "2\r\r\n3\r\r\n"), "3\r\r\n");
}

static void new_output_is_never_skipped(void **state)
{
    assert_string_equal(find_rest("", "1\n", "1\n"), "1\n");
    assert_string_equal(find_rest("tick\n", "tick\n", "tick\n"), "tick\n");
    assert_string_equal(find_rest("tick\ntick\n", "tick\n", "tick\ntick\n"), "tick\n");
    assert_null(find_rest("1\n", "", "2\n"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(printed_output_is_skipped),
                                       cmocka_unit_test(new_output_is_never_skipped)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
