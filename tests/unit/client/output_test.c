/* Renderings against the texts that users know. */
#include "client/cli/admin/sql.h"
#include "client/cli/core/call.h"
#include "client/cli/core/complete.h"
#include "client/cli/core/output.h"
#include "client/cli/core/typed_time.h"
#include "server/lib/yaml/yaml_json.h"
#include <setjmp.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <cmocka.h>

static const char *const member_headers[] = {"NAME", "URL", "ROLES", "ARCHITECTURE", "FAILURE DOMAIN", "DESCRIPTION", "STATE", "MESSAGE"};

static void members(struct table *table, const char *separator)
{
    char roles[64];
    snprintf(roles, sizeof(roles), "database-leader%sdatabase", separator);
    table_init(table, member_headers, 8);
    table_add(table, "node2", "https://127.0.0.12:8443", "database", "x86_64", "default", "", "ONLINE", "Fully operational");
    table_add(table, "node1", "https://127.0.0.11:8443", roles, "x86_64", "default", "", "ONLINE", "Fully operational");
    table_sort(table);
}

static void cluster_list(void **state)
{
    static const char expected[] =
        "+-------+-------------------------+-----------------+--------------+----------------+-------------+--------+-------------------+\n"
        "| NAME  |           URL           |      ROLES      | ARCHITECTURE | FAILURE DOMAIN | DESCRIPTION | STATE  |      MESSAGE      |\n"
        "+-------+-------------------------+-----------------+--------------+----------------+-------------+--------+-------------------+\n"
        "| node1 | https://127.0.0.11:8443 | database-leader | x86_64       | default        |             | ONLINE | Fully operational |\n"
        "|       |                         | database        |              |                |             |        |                   |\n"
        "+-------+-------------------------+-----------------+--------------+----------------+-------------+--------+-------------------+\n"
        "| node2 | https://127.0.0.12:8443 | database        | x86_64       | default        |             | ONLINE | Fully operational |\n"
        "+-------+-------------------------+-----------------+--------------+----------------+-------------+--------+-------------------+\n";
    struct table table;
    struct buf out = {0};
    members(&table, "\n");
    table_render(&table, &out);
    assert_string_equal(out.data, expected);
    buf_free(&out);
    table_free(&table);
}

static void expect_csv_cell(const char *cell, enum csv_style style, const char *expected)
{
    static const char *const headers[] = {"A"};
    struct table table;
    struct buf out = {0};
    table_init(&table, headers, 1);
    table_add(&table, cell);
    table_render_csv(&table, style, &out);
    assert_string_equal(out.data, expected);
    buf_free(&out);
    table_free(&table);
}

static void csv(void **state)
{
    expect_csv_cell("=1+1", CSV_TEXT, "'=1+1\n");
    expect_csv_cell("-1+SUM(A1)", CSV_TEXT, "'-1+SUM(A1)\n");
    expect_csv_cell("@sum(1)", CSV_TEXT, "'@sum(1)\n");
    expect_csv_cell("a;=1", CSV_TEXT, "\"a;=1\"\n");
    expect_csv_cell("-1", CSV_TEXT, "-1\n");
    expect_csv_cell("@daily", CSV_TEXT, "@daily\n");
    expect_csv_cell("", CSV_TEXT, "\n");
    expect_csv_cell("=1+1", CSV_RAW, "=1+1\n");
    expect_csv_cell("-1", CSV_SAFE, "\"'-1\"\n");
    struct table table;
    struct buf out = {0};
    members(&table, ",");
    table_render_csv(&table, CSV_TEXT, &out);
    assert_string_equal(out.data, "node1,https://127.0.0.11:8443,\"database-leader,database\",x86_64,default,,ONLINE,Fully operational\n"
                                  "node2,https://127.0.0.12:8443,database,x86_64,default,,ONLINE,Fully operational\n");
    buf_free(&out);
    table_free(&table);
    static const char *const headers[] = {"A"};
    table_init(&table, headers, 1);
    table_add(&table, "say \"x\"\nnext");
    table_render_csv(&table, CSV_TEXT, &out);
    assert_string_equal(out.data, "\"say \"\"x\"\"\nnext\"\n");
    buf_free(&out);
    table_free(&table);
    table_init(&table, headers, 1);
    table_add(&table, "red \033[31m, \302\233 and \303\274"); /* a terminal would obey the first two */
    table_render_csv(&table, CSV_TEXT, &out);
    assert_string_equal(out.data, "\"red \\u001b[31m, \\u009b and \303\274\"\n");
    buf_free(&out);
    table_free(&table);
}

static void compact(void **state)
{
    static const char *const headers[] = {"NAME", "ROLES"};
    struct table table;
    struct buf out = {0};
    struct error err = ERROR_INIT;
    table_init(&table, headers, 2);
    table_add(&table, "n1", "a\nb");
    table_add(&table, "node2", "c");
    assert_int_equal(table_render_compact(&table, &out, &err), 0);
    assert_null(strchr(out.data, '+'));
    assert_null(strchr(out.data, '|'));
    assert_non_null(strstr(out.data, "NAME   ROLES\n"));
    assert_non_null(strstr(out.data, "node2  c\n"));
    assert_non_null(strstr(out.data, "n1     a\n       b"));
    buf_free(&out);
    table_free(&table);
}

static void wide_and_empty(void **state)
{
    static const char *const headers[] = {"NAME"};
    struct table table;
    struct buf out = {0};
    table_init(&table, headers, 1);
    table_render(&table, &out);
    assert_string_equal(out.data, "+------+\n| NAME |\n+------+\n");
    buf_free(&out);
    if (setlocale(LC_CTYPE, "C.UTF-8")) {
        table_add(&table, "größe");
        table_render(&table, &out);
        assert_string_equal(out.data, "+-------+\n| NAME  |\n+-------+\n| größe |\n+-------+\n");
        buf_free(&out);
    }
    table_free(&table);
}

static void sql(void **state)
{
    json_t *reply = json_loads("{\"text\":\"\",\"results\":[{\"type\":\"select\",\"columns\":[\"id\",\"name\"],\"rows\":["
                               "{\"values\":[{\"integer\":1},{\"text\":\"node1\"}]},{\"values\":[{\"real\":1.5},{\"null\":true}]}]},"
                               "{\"type\":\"exec\",\"rows_affected\":3}]}", 0, NULL);
    struct buf out = {0};
    sql_render(reply, &out);
    assert_string_equal(out.data, "=> Query 0:\n\n"
                                  "+-----+-------+\n"
                                  "| id  | name  |\n"
                                  "+-----+-------+\n"
                                  "| 1   | node1 |\n"
                                  "| 1.5 | <nil> |\n"
                                  "+-----+-------+\n\n"
                                  "=> Query 1:\n\nRows affected: 3\n\n");
    buf_free(&out);
    json_decref(reply);
    reply = json_loads("{\"results\":[{\"type\":\"exec\",\"rows_affected\":0}]}", 0, NULL);
    sql_render(reply, &out);
    assert_string_equal(out.data, "Rows affected: 0\n");
    buf_free(&out);
    json_decref(reply);
    reply = json_loads("{\"text\":\"CREATE TABLE x;\",\"results\":[]}", 0, NULL);
    sql_render(reply, &out);
    assert_string_equal(out.data, "CREATE TABLE x;\n");
    buf_free(&out);
    json_decref(reply);
}

static void yaml(void **state)
{
    json_t *value = json_loads("{\"a\":\"true\",\"b\":true,\"c\":\"12\",\"d\":\"\",\"e\":[\"x\",\"y z\"],\"f\":{},\"g\":[],\"h\":\"l1\\nl2\\n\",\"i\":7,\"j\":null,"
                               "\"k\":\"a: b\",\"l\":\"127.0.0.1:18443\",\"m\":\"12:30\",\"n\":\"0x1f\",\"o\":\"1_0\"}", 0, NULL);
    struct buf out = {0};
    yaml_write(value, &out);
    assert_string_equal(out.data, "a: \"true\"\nb: true\nc: \"12\"\nd: \"\"\ne:\n- x\n- y z\nf: {}\ng: []\nh: |\n  l1\n  l2\ni: 7\nj: null\nk: 'a: b'\nl: 127.0.0.1:18443\n"
                                  "m: \"12:30\"\n\"n\": \"0x1f\"\no: \"1_0\"\n");
    struct error err = ERROR_INIT;
    json_t *back = yaml_parse(out.data, out.len, true, &err);
    assert_true(json_equal(value, back)); /* what is written is read as the same */
    json_decref(back);
    json_decref(value);
    buf_free(&out);
    for (int i = 0; i < 100000; i++)
        buf_puts(&out, "[");
    assert_null(yaml_parse(out.data, out.len, true, &err)); /* at once */
    assert_non_null(strstr(err.text, "64 levels"));
    buf_free(&out);
}

static void printed_by(const char *command, const char *expected)
{
    FILE *program = popen(command, "r");
    struct buf made = {0};
    struct error err = ERROR_INIT;
    assert_non_null(program);
    assert_int_equal(cli_read_all(program, &made, &err), 0);
    assert_int_equal(pclose(program), 0);
    assert_string_equal(made.data, expected);
    buf_free(&made);
}

static void completion_script(void **state)
{
    for (size_t i = 0; i < completion_script_count; i++) {
        char *command = xasprintf(COVEY_PROGRAM " completion %s", completion_scripts[i].shell);
        char *path = xasprintf(COVEY_SOURCE "/deploy/completion/covey.%s", completion_scripts[i].shell);
        struct buf kept = {0};
        struct error err = ERROR_INIT;
        assert_int_equal(file_read(path, 1 << 20, &kept, &err), 0);
        printed_by(command, kept.data);
        buf_free(&kept);
        free(command);
        free(path);
    }
}

/* Each shell finds `covey cluster group` when "gr" is typed. */
static void completion_in_shells(void **state)
{
    static const char *const shells[] = {
        "bash -c 'source covey.bash; COMP_WORDS=(" COVEY_PROGRAM " cluster gr); COMP_CWORD=2; _covey; echo \"${COMPREPLY[@]}\"'",
        "fish --no-config -c 'set PATH (dirname " COVEY_PROGRAM ") $PATH; source covey.fish; complete -C \"covey cluster gr\"'",
        "zsh -fc 'compdef() {}; compadd() { shift; echo \"$@\" }; source covey.zsh; words=(" COVEY_PROGRAM " cluster gr); CURRENT=3; _covey'",
    };
    assert_int_equal(chdir(COVEY_SOURCE "/deploy/completion"), 0);
    for (size_t i = 0; i < sizeof(shells) / sizeof(*shells); i++)
        printed_by(shells[i], "group\n");
    printed_by("bash -c 'source covey.bash; COMP_WORDS=(" COVEY_PROGRAM " config set c1 security.nesting = f); COMP_CWORD=6; _covey; echo \"${COMPREPLY[@]}\"'",
               "false\n");
}

static void printed_times_can_be_typed(void **state)
{
    static const char *const cases[][2] = {{"2026/10/25 02:30 UTC", "2026-10-25T02:30:00Z"},
                                           {"2026/10/25 02:30 CEST", "2026-10-25T00:30:00Z"},
                                           {"2026/10/25 02:30 CET", "2026-10-25T01:30:00Z"},
                                           {"2026-01-31 12:00", "2026-01-31T11:00:00Z"},
                                           {"2026-01-31", "2026-01-30T23:00:00Z"},
                                           {"2026-01-31T08:00:00.5Z", "2026-01-31T08:00:00.5Z"}};
    static const char *const refused[] = {"", "noon", "2026-02-30", "2026/01/31 12:00 JST", "2026/01/31 12:00 CEST"};
    char out[TYPED_TIME_SIZE];
    setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3", 1);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_string_equal(typed_time_rfc3339(cases[i][0], out), cases[i][1]);
    }
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        assert_null(typed_time_rfc3339(refused[i], out));
    }
    unsetenv("TZ");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(cluster_list), cmocka_unit_test(csv), cmocka_unit_test(compact),
                                       cmocka_unit_test(wide_and_empty), cmocka_unit_test(sql), cmocka_unit_test(yaml),
                                       cmocka_unit_test(completion_script), cmocka_unit_test(completion_in_shells), cmocka_unit_test(printed_times_can_be_typed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
