/* Terminal output: fitting tables, progress, aliases, filters and values. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/command.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/filter.h"
#include "client/cli/core/output.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
/* cmocka wants those above first */
#include <cmocka.h>

static void expect_fitted(const struct table *table, size_t width, bool may_drop, const char *expected)
{
    struct buf out = {0};
    table_render_fitted(table, width, may_drop, &out);
    assert_string_equal(out.data, expected);
    buf_free(&out);
}

static void narrow_terminal(void **state)
{
    static const char *const headers[] = {"NAME", "URL", "MESSAGE", "DESCRIPTION"};
    struct table table;
    table_init(&table, headers, 4);
    table_add(&table, "node-1", "https://10.0.0.1:8443", "Fully operational", "");
    expect_fitted(&table, 48, true,
                  "+--------+-----------------------+-------------+\n"
                  "|  NAME  |          URL          |   MESSAGE   |\n"
                  "+--------+-----------------------+-------------+\n"
                  "| node-1 | https://10.0.0.1:8443 | Fully       |\n"
                  "|        |                       | operational |\n"
                  "+--------+-----------------------+-------------+\n");
    expect_fitted(&table, 47, true, "NAME: node-1\nURL: https://10.0.0.1:8443\nMESSAGE: Fully operational\n");
    table_free(&table);
}

static void minor_columns_give_way(void **state)
{
    static const char *const headers[] = {"NAME", "IPV4", "IPV6", "SNAPSHOTS"};
    struct table table;
    table_init(&table, headers, 4);
    table_add(&table, "web", "10.81.38.177 (eth0)", "fd42:3113:ff1e:dd8c:216:3eff:fe11:2233 (eth0)", "0");
    expect_fitted(&table, 50, true,
                  "+------+---------------------+-----------+\n"
                  "| NAME |        IPV4         | SNAPSHOTS |\n"
                  "+------+---------------------+-----------+\n"
                  "| web  | 10.81.38.177 (eth0) | 0         |\n"
                  "+------+---------------------+-----------+\n"
                  "Too wide to show: IPV6. To see all, add \"-f compact\".\n");
    for (size_t width = 0; width < 100; width++) {
        struct buf out = {0};
        table_render_fitted(&table, width, false, &out);
        assert_non_null(strstr(out.data, "10.81.38.177"));
        assert_non_null(strstr(out.data, "fd42:3113:ff1e:dd8c:216:3eff:fe11:2233"));
        buf_free(&out);
    }
    table_free(&table);
}

static void times_for_people_and_programs(void **state)
{
    const char *when = "2026-11-21T14:15:09.5Z";
    struct flag_value csv = {flag_find("format"), "csv"};
    char text[CLI_SHORT_TIME_SIZE];
    setenv("TZ", "CET-1", 1);
    cli_choose_time_format(&(struct cli){.program = "covey"});
    cli_short_time(when, text);
    assert_string_equal(text, "2026/11/21 15:15 CET");
    cli_minute_time(when, text);
    assert_string_equal(text, "2026/11/21 15:15 CET");
    assert_string_equal(cli_plain_time(when, text), "2026/11/21 15:15 CET");
    cli_choose_time_format(&(struct cli){.program = "covey", .flags = &csv, .flag_count = 1});
    cli_short_time(when, text);
    assert_string_equal(text, "Nov 21, 2026 at 2:15pm (UTC)");
    cli_minute_time(when, text);
    assert_string_equal(text, "2026/11/21 14:15 UTC");
    assert_string_equal(cli_plain_time(when, text), when);
}

static void how_far(void **state)
{
    static const struct {
        int64_t done, total, elapsed_ms;
        const char *text;
    } cases[] = {
        {0, 1000, 0, "0%"},
        {500, 1000, 100, "50%"},
        {25000000, 100000000, 5000, "25% (5.00MB/s, 15s left)"},
        {1000000, 1000000000, 1000, "0% (1.00MB/s, 16m39s left)"},
        {1000000, 8000000000, 1000, "0% (1.00MB/s, 2h13m left)"},
        {2000, 0, 1000, "2.00kB (2.00kB/s)"},
        {1000, 1000, 1000, "100% (1.00kB/s)"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct buf out = {0};
        progress_text(cases[i].done, cases[i].total, cases[i].elapsed_ms, &out);
        assert_string_equal(out.data, cases[i].text);
        buf_free(&out);
    }
}

/* The words after an alias, joined by "|"; the error's text when there is one. */
static char *expanded(const char *aliases, const char *line)
{
    struct cli cli = {.program = "covey", .remotes = json_loads(aliases, 0, NULL)};
    struct error err = ERROR_INIT;
    struct buf out = {0};
    char *text = strdup(line), *rest = text, *words[16], **argv = words;
    int argc = 0;
    for (char *word; (word = strsep(&rest, " ")) != NULL;) {
        words[argc++] = word;
    }
    assert_non_null(cli.remotes);
    buf_puts(&out, "");
    if (alias_expand(&cli, &argc, &argv, &err) != STATUS_OK) {
        buf_puts(&out, err.text);
    } else {
        for (int i = 0; i < argc; i++) {
            buf_printf(&out, "%s%s", i > 0 ? "|" : "", argv[i]);
        }
    }
    json_decref(cli.remotes);
    free(text);
    return buf_take(&out);
}

static void aliases_expand(void **state)
{
    static const char aliases[] =
        "{\"remotes\": {}, \"aliases\": {\"ll\": \"list -c ns\", \"my list\": \"list --fast\", "
        "\"in\": \"exec @ARG1@ -- @ARGS@\", \"list\": \"list -f csv\"}}";
    static const struct {
        const char *line, *words;
    } cases[] = {
        {"ll web", "list|-c|ns|web"},
        {"--project p ll", "--project|p|ll"}, /* as in lxc, only flags may precede an alias */
        {"-q my list x", "-q|list|--fast|x"},
        {"in c1 ls /", "exec|c1|--|ls|/"},
        {"in", "This alias needs 1 arguments"},
        {"list", "list|-f|csv"}, /* once */
        {"info c1", "info|c1"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        char *words = expanded(aliases, cases[i].line);
        assert_string_equal(words, cases[i].words);
        free(words);
    }
}

static void patterns_have_perl_syntax(void **state)
{
    static const struct {
        char *filter;
        bool matches;
    } cases[] = {
        {"c\\d\\d", true},  {"c[\\d]+", true},   {"[a-c\\d]+", true}, {"^[^\\d]+$", false}, {"[[:alpha:]\\d]+", true},
        {"[]c]\\d+", true}, {"\\[?c\\d+", true}, {"c[\\w]+", true},   {"c[\\D]+", false},   {"[a\\-z]12", false},
        {"c[\\]1]2", true}, {"(?i)C12", true},   {"C12", false},      {"x|c1.", true},      {"1.", false},
        {"c(12", false}};
    json_t *instance = json_pack("{s:s}", "name", "c12");
    for (size_t i = 0; i < countof(cases); i++) {
        if (filters_match_instance(instance, (char *[]){cases[i].filter}, 1) != cases[i].matches) {
            fail_msg("%s", cases[i].filter);
        }
    }
    json_decref(instance);
}

static void a_value_is_not_cut_at_a_null_byte(void **state)
{
    char value[] = "a\0b";
    FILE *const real = stdin;
    json_t *pairs = json_object();
    stdin = fmemopen(value, sizeof value - 1, "r");
    const int status = cli_pair(pairs, "user.a=-", ERROR_IGNORED);
    fclose(stdin);
    stdin = real;
    json_decref(pairs);
    assert_int_equal(status, STATUS_INVALID_ARGUMENT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(narrow_terminal),
                                       cmocka_unit_test(minor_columns_give_way),
                                       cmocka_unit_test(times_for_people_and_programs),
                                       cmocka_unit_test(how_far),
                                       cmocka_unit_test(aliases_expand),
                                       cmocka_unit_test(patterns_have_perl_syntax),
                                       cmocka_unit_test(a_value_is_not_cut_at_a_null_byte)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
