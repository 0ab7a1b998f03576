/* The filter grammar of spec/api.md 1.7. */
#include "server/core/base/daemon.h"
#include "covey/v1/instance.pb-c.h"
#include "covey/v1/operation.pb-c.h"
#include "covey/v1/profile.pb-c.h"
#include "covey/v1/volume.pb-c.h"
#include "proto/rpc/registry.h"
#include "server/core/base/filter.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

struct daemon *the_daemon;

static json_t *object;

static bool matches(const char *text)
{
    struct filter *filter = NULL;
    struct error err = ERROR_INIT;
    assert_int_equal(filter_parse(text, &filter, &err), STATUS_OK);
    bool match = filter_match(filter, object);
    filter_free(filter);
    return match;
}

static void clauses(void **state)
{
    assert_true(matches("name eq c1"));
    assert_true(matches("name eq C.*"));
    assert_false(matches("name eq c"));
    assert_true(matches("name eq ^c"));
    assert_true(matches("name ne c2"));
    assert_true(matches("not name eq c2"));
    assert_true(matches("config.image.os eq busybox"));
    assert_true(matches("devices.eth0.network eq br0"));
    assert_true(matches("devices.eth0.7.ipv4.address eq auto"));
    assert_true(matches("description eq \"two words\""));
    assert_true(matches("status_code eq 103"));
    assert_true(matches("ephemeral eq false"));
    assert_false(matches("config.absent eq x"));
    assert_true(matches("name eq c2 and name eq c3 or name eq c1")); /* from left to right */
    assert_false(matches("name eq c1 or name eq c2 and name eq c3"));
}

static void refused(void **state)
{
    static const char *const bad[] = {"name", "name eq", "name is c1", "name eq c1 name eq c2", "name eq c1 and", "name eq \"c1", "  "};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        struct filter *filter = NULL;
        struct error err = ERROR_INIT;
        assert_int_equal(filter_parse(bad[i], &filter, &err), STATUS_INVALID_ARGUMENT);
        assert_non_null(strstr(err.text, "Invalid filter: "));
        assert_null(filter);
    }
}

/* Expressions that cost a backtracking matcher, or one that copies what is repeated, all memory or time. */
static void expensive(void **state)
{
    assert_false(matches("name eq (((C+++++++++++++++++++++++++++++++++++++++++++++++++++++++++++++++"));
    assert_false(matches("name eq ((((C{1,1000}){1,1000}){1,1000}){1,1000})"));
    assert_false(matches("config.long eq (a+)+b"));
    assert_true(matches("config.long eq a+"));
}

/* Returns whether the filter could decide, and compares its result with `expected`. */
static bool decides(const char *text, const json_t *subject, bool expected)
{
    struct filter *filter = NULL;
    assert_int_equal(filter_parse(text, &filter, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(filter_match(filter, subject), expected);
    const int status = filter_check_matches(filter, ERROR_IGNORED);
    filter_free(filter);
    return status == STATUS_OK;
}

static void limits_give_no_wrong_result(void **state)
{
    assert_false(decides("config.long eq (a+)+[bc]|a+", object, false));
    assert_false(decides("config.long ne (a+)+[bc]|a+", object, false));
    assert_true(decides("config.long eq (a+)+[bc]|a+ and name eq c2", object, false));
    assert_true(decides("name eq c1 or config.long eq (a+)+[bc]|a+", object, true));

    char *text = xasprintf("needle%0100000d", 0), *sum = xasprintf("1+%02000d", 0);
    char *alternatives = xasprintf("name eq %02000d|c1", 0), *same_sum = xasprintf("sum eq %s", sum);
    json_t *large = json_pack("{s:s,s:s}", "text", text, "sum", sum);
    assert_true(decides("text eq .*?1|.*[n]eedle.*", large, true));
    assert_true(decides(same_sum, large, true));
    assert_true(decides(alternatives, object, true));
    json_decref(large);
    free(text);
    free(sum);
    free(alternatives);
    free(same_sum);
}

static void fields_and_patterns(void **state)
{
    const ProtobufCMessageDescriptor *instance = &covey__v1__instance__descriptor, *volume = &covey__v1__storage_volume__descriptor;
    const struct {
        const ProtobufCMessageDescriptor *type;
        const char *text, *refusal;
    } cases[] = {
        {instance, "name eq a or status_enum eq INSTANCE_STATUS_RUNNING", "\"status_enum\" cannot be filtered; use \"status\""},
        {instance, "state.health_enum ne 1", "use \"state.health\""},
        {&covey__v1__operation__descriptor, "done eq false", "\"done\" cannot be filtered"},
        {&covey__v1__operation__descriptor, "error.code eq 5", "\"error.code\" cannot be filtered"},
        {instance, "full.state.pid eq 0", "without \"full.\""},
        {instance, "name eq *web", "\"name\" must be a regular expression"},
        {instance, "status ne (Running", "\"status\" must be a regular expression"},
        {volume, "type eq [", "\"type\" must be a regular expression"},
        {instance, "name eq (^web$|^web.*) and status eq running,stopped", NULL},
        {instance, "config.user.status_enum eq 1 and unknown eq (", NULL},
        {instance, "config.user.host eq *.example.com and description eq \"draft (old\"", NULL},
        {instance, "devices.eth0.name eq (", NULL},
        {volume, "name eq a(b", NULL},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct filter *filter = NULL;
        struct error err = ERROR_INIT;
        assert_int_equal(filter_parse(cases[i].text, &filter, &err), STATUS_OK);
        assert_int_equal(filter_check(filter, cases[i].type, &err), cases[i].refusal != NULL ? STATUS_INVALID_ARGUMENT : STATUS_OK);
        assert_true(cases[i].refusal == NULL || strstr(err.text, cases[i].refusal) != NULL);
        filter_free(filter);
    }
}

static enum filter_verdict verdict_by_name(const char *text)
{
    struct filter *filter = NULL;
    assert_int_equal(filter_parse(text, &filter, ERROR_IGNORED), STATUS_OK);
    const enum filter_verdict verdict = filter_match_fields(filter, &(struct filter_field){"name", "c1"}, 1);
    filter_free(filter);
    return verdict;
}

/* Every filter of three of these clauses: a verdict from the name alone never contradicts the whole object. */
static void verdicts_agree_with_matches(void **state)
{
    static const char *const parts[] = {"name eq C1", "name ne c.", "not name eq (", "status_code eq 103", "description eq x"};
    static const char *const joins[] = {"and", "or"};
    for (unsigned i = 0; i < 5 * 5 * 5 * 2 * 2; i++) {
        char *text = xasprintf("%s %s %s %s %s", parts[i % 5], joins[i / 125 % 2], parts[i / 5 % 5], joins[i / 250], parts[i / 25 % 5]);
        assert_int_not_equal(verdict_by_name(text), matches(text) ? FILTER_EXCLUDES : FILTER_MATCHES);
        free(text);
    }
    assert_int_equal(verdict_by_name("status_code eq 103 and name eq c2"), FILTER_EXCLUDES);
    assert_int_equal(verdict_by_name("status_code eq 102 or name eq c1"), FILTER_MATCHES);
    assert_int_equal(verdict_by_name("name eq c2 or status_code eq 102"), FILTER_UNDECIDED);
}

static void required_words(void **state)
{
    static const char *const cases[][2] = {
        {"name eq Web-1", "Web-1"}, {"not name ne a", "a"}, {"name eq a and status eq x", "a"}, {"status eq x or type eq y and name eq a", "a"},
        {"name ne a", NULL}, {"not name eq a", NULL}, {"name eq a.", NULL}, {"status eq a", NULL},
        {"name eq a or status eq x", NULL}, {"status eq x or name eq a", NULL}, {"name eq a or type eq y and status eq x", NULL},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct filter *filter = NULL;
        assert_int_equal(filter_parse(cases[i][0], &filter, ERROR_IGNORED), STATUS_OK);
        assert_true(str_eq(filter_required_word(filter, "name"), cases[i][1]));
        filter_free(filter);
    }
}

/* As the incus client sends them. */
static void values_separated_by_commas(void **state)
{
    assert_true(matches("name eq c2,C1"));
    assert_true(matches("name eq c1,c2"));
    assert_false(matches("name eq c,c11"));
    assert_false(matches("name ne c2,c1"));
    assert_false(matches("name eq \"c1,c2\""));
    assert_true(matches("name eq c{1,2}1"));
}

/* Only the fields that a filter names are converted. */
static void messages_match_like_their_json(void **state)
{
    static const char *const texts[] = {"description eq \"two words\"", "config.image.os eq busybox and name eq c1", "ephemeral eq false",
                                        "name eq x or devices.eth0.network eq br0 and status_code eq 103", "not config.absent eq x",
                                        "names eq \"\" and nam eq \"\" and name.x eq \"\""};
    struct arena arena;
    arena_init(&arena);
    const ProtobufCMessage *instance = codec_from_json(&covey__v1__instance__descriptor, object, &arena, ERROR_IGNORED);
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        struct filter *filter = NULL;
        assert_int_equal(filter_parse(texts[i], &filter, ERROR_IGNORED), STATUS_OK);
        assert_true(filter_match(filter, object));
        assert_true(filter_match_message(filter, instance));
        filter_free(filter);
    }
    arena_clear(&arena);
}

int main(void)
{
    registry_init();
    object = json_loads("{\"name\":\"c1\",\"status_code\":103,\"ephemeral\":false,\"description\":\"two words\",\"config\":{\"image.os\":\"BusyBox\",\"long\":\"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\"},"
                        "\"devices\":{\"eth0\":{\"network\":\"br0\"},\"eth0.7\":{\"ipv4.address\":\"auto\"}}}", 0, NULL);
    const struct CMUnitTest tests[] = {cmocka_unit_test(clauses), cmocka_unit_test(refused), cmocka_unit_test(expensive), cmocka_unit_test(verdicts_agree_with_matches), cmocka_unit_test(required_words),
                                       cmocka_unit_test(values_separated_by_commas), cmocka_unit_test(messages_match_like_their_json),
                                       cmocka_unit_test(limits_give_no_wrong_result), cmocka_unit_test(fields_and_patterns)};
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    json_decref(object);
    return failed;
}
