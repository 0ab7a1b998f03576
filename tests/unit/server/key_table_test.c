/* The key table type, and what must hold for every row of every table. */
#include "server/model/keys/key_catalog.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

static int check_not_seven(const char *value, struct error *err)
{
    return str_eq(value, "7") ? error_set(err, STATUS_INVALID_ARGUMENT, "seven") : STATUS_OK;
}

static const struct value_type digit = {VALUE_INTEGER, "a digit", .check = check_not_seven, .min = 1, .max = 9};
static const struct value_type colour = {VALUE_STRING, .choices = "red grey", .aliases = "gray",
                                         .unimplemented = "blue"};
static const struct value_type flag = {VALUE_BOOL};
static const struct config_key rows[] = {
    {"digit", &digit, "3", KEY_LIVE, "", .local = true},
    {"colour", &colour, NULL, KEY_LIVE, "", .only = "one three"},
    {"flag", &flag, "true", KEY_LIVE, ""},
    {"missing", &flag, NULL, KEY_REFUSED, ""},
    {"a.*.b", &any_string, NULL, KEY_LIVE, ""},
    USER_KEYS,
};
static const struct key_table table = {KEY_ROWS(rows), .name_bytes_max = 10, .value_bytes_max = 5};

static void verdicts(void **state)
{
    static const struct {
        const char *variant, *name, *value;
        enum key_verdict verdict;
    } cases[] = {
        {NULL, "digit", "9", KEY_VALID},
        {NULL, "digit", "", KEY_VALID},
        {NULL, "digit", "0", KEY_BREAKS_RULE},
        {NULL, "digit", "7", KEY_CHECK_FAILED},
        {NULL, "digits", "1", KEY_UNKNOWN},
        {NULL, "digi", "1", KEY_UNKNOWN},
        {"three", "colour", "gray", KEY_VALID},
        {"one", "colour", "re", KEY_BREAKS_RULE},
        {"one", "colour", "blue", KEY_NOT_IMPLEMENTED},
        {"on", "colour", "red", KEY_UNKNOWN},
        {NULL, "missing", "true", KEY_NOT_IMPLEMENTED},
        {NULL, "missing", "maybe", KEY_BREAKS_RULE},
        {NULL, "missing", "", KEY_VALID},
        {NULL, "a.x.b", "1", KEY_VALID},
        {NULL, "a..b", "1", KEY_UNKNOWN},
        {NULL, "a.b", "1", KEY_UNKNOWN},
        {NULL, "user.", "1", KEY_UNKNOWN},
        {NULL, "user.*", "1", KEY_VALID},
        {NULL, "user.12345", "12345", KEY_VALID},
        {NULL, "user.12345", "123456", KEY_TOO_LONG},
        {NULL, "user.123456", "1", KEY_UNKNOWN},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        const struct config_key *key = NULL;
        struct error err = ERROR_INIT;
        const enum key_verdict verdict =
            key_validate(&table, cases[i].variant, cases[i].name, cases[i].value, &key, &err);
        if (verdict != cases[i].verdict) {
            fail_msg("%s=%s: verdict %d", cases[i].name, cases[i].value, verdict);
        }
        assert_int_equal(key == NULL, verdict == KEY_UNKNOWN);
        assert_string_equal(err.text, verdict == KEY_CHECK_FAILED ? "seven" : "");
    }
}

static void defaults(void **state)
{
    assert_string_equal(key_value(&table, "digit", ""), "3");
    assert_string_equal(key_value(&table, "digit", "4"), "4");
    assert_null(key_value(&table, "colour", NULL));
    assert_int_equal(key_integer(&table, "digit", "4"), 4);
    assert_int_equal(key_integer(&table, "digit", "40"), 3);
    assert_true(key_bool(&table, "flag", NULL));
    assert_true(key_bool(&table, "flag", "maybe"));
    assert_false(key_bool(&table, "flag", "off"));
    assert_true(key_is_local(&table, "digit"));
    assert_false(key_is_local(&table, "flag"));
}

static void assert_valid(const struct key_table *keys, const struct config_key *key, const char *value)
{
    const struct config_key *found = NULL;
    char variant[WORD_BYTES_MAX];
    const char *only = key->only;
    const char *first = words_next(&only, variant) ? variant : NULL;
    if (key_validate(keys, first, key->name, value, &found, ERROR_IGNORED) != KEY_VALID || found != key) {
        fail_msg("%s=%s is refused, or an earlier row hides the key", key->name, value != NULL ? value : "");
    }
}

static void assert_consistent(const struct key_table *keys, const struct config_key *key)
{
    char word[WORD_BYTES_MAX];
    assert_true(strlen(key->description) > 1 && key->description[strlen(key->description) - 1] == '.');
    assert_null(strpbrk(key->description, "|\n")); /* it becomes a cell of a Markdown table */
    if (key->effect == KEY_REFUSED) {
        return;
    }
    assert_valid(keys, key, key->fallback);
    for (const char *rest = key->type->choices; words_next(&rest, word);) {
        assert_valid(keys, key, word);
    }
    for (const char *rest = key->only; words_next(&rest, word);) {
        assert_true(words_contain(keys->variants, word));
    }
    if (key->type->kind == VALUE_INTEGER) {
        assert_true(key->type->min < key->type->max);
        snprintf(word, sizeof word, "%lld", (long long)key->type->max);
        assert_valid(keys, key, word);
    }
    if (key->overrides_server) {
        assert_ptr_equal(key_find(&server_keys, NULL, key->name)->type, key->type);
    }
}

static void every_row_is_consistent(void **state)
{
    for (size_t i = 0; i < key_section_count; i++) {
        for (size_t k = 0; k < key_sections[i].table->count; k++) {
            assert_consistent(key_sections[i].table, &key_sections[i].table->keys[k]);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(verdicts),
        cmocka_unit_test(defaults),
        cmocka_unit_test(every_row_is_consistent),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
