/* Log lines as events: the fields after the event name become the context. */
#include "proto/core/log_fields.h"
#include "server/core/events/events_private.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static void expect(const char *text, const char *json)
{
    json_t *context = event_log_context(text);
    char *shown = json_dumps(context, JSON_COMPACT | JSON_SORT_KEYS);
    assert_string_equal(shown, json);
    free(shown);
    json_decref(context);
}

static void pairs_become_an_object(void **state)
{
    expect("", "{}");
    expect("a=1 b=two", "{\"a\":\"1\",\"b\":\"two\"}");
    expect("a=\"two words\" b=\"\" c=x", "{\"a\":\"two words\",\"b\":\"\",\"c\":\"x\"}");
    expect("error=\"needs \"this\" line\"", "{\"error\":\"needs \\\"this\\\" line\"}");
    expect("a= b", "{\"a\":\"\",\"text\":\"b\"}");
    expect("a=1 b=\"cut off", "{\"a\":\"1\",\"b\":\"cut off\"}");
    expect("a=\xff b=2", "{\"b\":\"2\"}");
}

__attribute__((format(printf, 2, 3))) static void expect_logged(const char *json, const char *fmt, ...)
{
    char line[LOG_LINE_MAX];
    va_list args;
    va_start(args, fmt);
    log_format_fields(line, sizeof line, fmt, args);
    va_end(args);
    expect(line, json);
}

static void arguments_add_no_pairs(void **state)
{
    expect_logged("{\"error\":\"x\\\" user=root y=\\\"\",\"n\":\"3\"}", "error=\"%s\" n=%d", "x\" user=root y=\"", 3);
    expect_logged("{\"n\":\"3\",\"volume\":\"a user=root\"}", "volume=%s n=%d", "a user=root", 3);
    expect_logged("{\"a\":\"x\\\\\",\"b\":\"y\\\\\"}", "a=\"%s\" b=%s", "x\\", "y\\");
    expect_logged("{\"a\":\"x y=1   z=2\"}", "a=%s", "x\ny=1\xe2\x80\xa8z=2");
    expect_logged("{\"a\":\"run \\\"x\\\" b=1\\\" now\"}", "a=\"run \"%s\" now\"", "x\" b=1");
}

__attribute__((format(printf, 3, 4))) static size_t format_into(char *out, size_t size, const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    const size_t length = log_format_fields(out, size, fmt, args);
    va_end(args);
    return length;
}

static void quoted_names_stay(void **state)
{
    char line[LOG_LINE_MAX];
    format_into(line, sizeof line, "error=\"%s\" n=1", "No \"a\" in \"b\"");
    assert_string_equal(line, "error=\"No \"a\" in \"b\"\" n=1");
    expect(line, "{\"error\":\"No \\\"a\\\" in \\\"b\\\"\",\"n\":\"1\"}");
}

static void long_lines_are_cut(void **state)
{
    char line[12];
    assert_int_equal(format_into(line, sizeof line, "a=%s", "123456789"), sizeof line - 1);
    assert_string_equal(line, "a=123456789");
    assert_int_equal(format_into(line, sizeof line, "a=%s", "1234 6789"), sizeof line - 1);
    assert_string_equal(line, "a=\"1234 \xe2\x80\xa6");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(pairs_become_an_object),
                                       cmocka_unit_test(arguments_add_no_pairs), cmocka_unit_test(quoted_names_stay),
                                       cmocka_unit_test(long_lines_are_cut)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
