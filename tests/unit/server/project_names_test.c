/* The schema step that gives the names on overlays to their projects. */
#include "memory_database.h"

/* Network 1 is an overlay, and network 2 belongs to OVN. */
static const char ROWS[] =
    "INSERT INTO nodes (id, name, address, schema, api_extensions, arch) VALUES (101, 'one', 'a', 0, 0, 2);"
    "INSERT INTO projects (id, name) VALUES (7, 'shop');"
    "INSERT INTO networks (id, project_id, name, type) VALUES (1, 1, 'net', 0), (2, 1, 'logical', 3);"
    "INSERT INTO instances (id, node_id, project_id, name, architecture, creation_date) VALUES"
    " (1, 101, 1, 'web', 2, 0), (2, 101, 7, 'DB', 2, 0);"
    "INSERT INTO networks_addresses (id, network_id, instance_id, node_id, name, device) VALUES"
    " (1, 1, 1, NULL, 'web', 'a'), (2, 1, 2, NULL, 'db', 'a'), (3, 2, 2, NULL, 'db', 'b'), (4, 1, NULL, 101, '', '');"
    "INSERT INTO networks_former_names (network_id, project_id, name, released_date) VALUES"
    " (1, 7, 'free', 0), (2, 7, 'kept', 0);";

static void expect_text(struct sql *sql, const char *query, const char *text)
{
    struct sql_stmt *row = sql_query(sql, query, "");
    assert_true(sql_next(row));
    assert_string_equal(sql_text(row, 0), text);
    assert_int_equal(sql_done(row, ERROR_IGNORED), STATUS_OK);
}

static void names_on_overlays_get_their_project(void **state)
{
    struct sql *sql = open_memory_database(ROWS);
    int version = db_schema_version();
    while (strstr(schema_step(version).text, "docs/design/names.md") == NULL) {
        version--;
    }
    assert_int_equal(sql_script(sql, schema_step(version).text, ERROR_IGNORED), STATUS_OK);
    expect_text(sql, "SELECT group_concat(name) FROM (SELECT name FROM networks_addresses ORDER BY id)",
                "web,7_db,db,");
    expect_text(sql, "SELECT group_concat(name) FROM networks_former_names", "kept");
    sql_close(sql);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(names_on_overlays_get_their_project)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
