/* Log lines as events: the fields after the event name become the context. */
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

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(pairs_become_an_object)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
