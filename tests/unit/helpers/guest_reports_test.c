/* What the supervisor keeps of a guest's answers. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/helpers/machine/guest_reports.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* Single quotes stand for double ones. */
static json_t *parse(const char *text)
{
    char *copy = xstrdup(text);
    for (char *quote = copy; (quote = strchr(quote, '\'')) != NULL;) {
        *quote = '"';
    }
    json_t *value = json_loads(copy, JSON_DECODE_ANY, NULL);
    assert_non_null(value);
    free(copy);
    return value;
}

/* `key` selects a part of the result. `expected` is NULL for a refusal. */
static void assert_becomes(json_t *(*read)(const json_t *), const char *input, const char *key, const char *expected)
{
    json_t *in = parse(input), *out = read(in), *wanted = expected != NULL ? parse(expected) : NULL;
    assert_true(wanted != NULL ? json_equal(key != NULL ? json_object_get(out, key) : out, wanted) : out == NULL);
    json_decref(wanted);
    json_decref(out);
    json_decref(in);
}

static void test_text_is_short_and_has_no_control_characters(void **state)
{
    assert_becomes(guest_reports__text, "'a\\u001b[2J\\u009b\\n\\u00e4'", NULL, "'a?[2J??\\u00e4'");
    assert_becomes(guest_reports__text, "[1]", NULL, "''");
    struct buf text = {0};
    for (int i = 0; i < 1000; i++) {
        buf_puts(&text, "\xe2\x82\xac");
    }
    json_t *in = json_string(text.data), *out = guest_reports__text(in);
    assert_int_equal(json_string_length(out), 399);
    json_decref(out);
    json_decref(in);
    buf_free(&text);
}

static void test_errors_have_a_harmless_code(void **state)
{
    static const struct {
        const char *answer;
        int status;
    } cases[] = {{"{}", STATUS_OK},
                 {"{'error':'x','code':5}", STATUS_NOT_FOUND},
                 {"{'error':'x','code':0}", STATUS_INTERNAL},
                 {"{'error':'x','code':16}", STATUS_INTERNAL},
                 {"{'error':1}", STATUS_INTERNAL}};
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        json_t *answer = parse(cases[i].answer);
        assert_int_equal(guest_reports__status(answer, &err), cases[i].status);
        json_decref(answer);
    }
}

static void test_state_has_only_the_guests_own_fields(void **state)
{
    assert_becomes(guest_reports__state, "{'pid':1,'cpu':5,'processes':-3,'memory':7,'network':{'e':{},'f':3}}", NULL,
                   "{'processes':0,'memory':7,'swap':0,'network':{}}");
    json_t *in = parse("{'network':{'eth0':{'host_name':'lo','addresses':[{'family':'inet','address':'<b>'},"
                       "{'family':'inet','address':'10.0.0.1'}],"
                       "'counters':{'a':1,'b':1,'c':1,'d':1,'e':1,'f':1,'g':1,'bytes_sent':9}}}}");
    json_t *out = guest_reports__state(in);
    const json_t *interface = json_object_get(json_object_get(out, "network"), "eth0");
    assert_null(json_object_get(interface, "host_name"));
    assert_int_equal(json_array_size(json_object_get(interface, "addresses")), 1);
    assert_int_equal(json_integer_value(json_object_get(json_object_get(interface, "counters"), "bytes_sent")), 9);
    json_decref(out);
    json_decref(in);
}

static void test_metrics_have_complete_and_distinct_rows(void **state)
{
    assert_becomes(guest_reports__metrics,
                   "{'cpu':[['0','user',1,'more'],['0','user',2],['1',2,3],['2','idle',-1],[]]}", "cpu",
                   "[['0','user',1]]");
    assert_becomes(guest_reports__metrics, "{'processes':[[4],[5]]}", "processes", "[[4]]");
}

static void test_files(void **state)
{
    assert_becomes(guest_reports__file_header, "{'type':'file','size':1,'uid':0,'gid':0,'mode':420,'modified_ns':0}",
                   "mode", "420");
    assert_becomes(guest_reports__file_header, "{'type':'file','size':1,'uid':0,'gid':0,'mode':2541,'modified_ns':0}",
                   NULL, NULL);
    assert_becomes(guest_reports__file_header, "{'type':'file','size':-1,'uid':0,'gid':0,'mode':0,'modified_ns':0}",
                   NULL, NULL);
    assert_becomes(guest_reports__file_header, "{'type':'sftp','size':1,'uid':0,'gid':0,'mode':0,'modified_ns':0}",
                   NULL, NULL);
    assert_true(guest_reports__are_names("a\0..b\0", 6) && guest_reports__are_names(NULL, 0));
    assert_false(guest_reports__are_names("a\0..\0", 5));
    assert_false(guest_reports__are_names("a/b\0", 4));
    assert_false(guest_reports__are_names("a\0\0", 3));
    assert_false(guest_reports__are_names("a", 1));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_text_is_short_and_has_no_control_characters),
        cmocka_unit_test(test_errors_have_a_harmless_code), cmocka_unit_test(test_state_has_only_the_guests_own_fields),
        cmocka_unit_test(test_metrics_have_complete_and_distinct_rows), cmocka_unit_test(test_files)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
