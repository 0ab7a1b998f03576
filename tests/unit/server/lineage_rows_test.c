/* The lineages that an upgrade gives to replicas, and the guard that keeps a replica with further writes. */
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/replica_rows.h"

#include "memory_database.h"

/* Instance 2 has failed over at time 250 with lost writes; so has instance 3, which has not run since. */
static const char FORMER_ROWS[] =
    "INSERT INTO nodes (id, name, address, schema, api_extensions, arch)"
    " VALUES (11, 'a', 'a', 1, 1, 1), (12, 'b', 'b', 1, 1, 1), (13, 'c', 'c', 1, 1, 1);"
    "INSERT INTO projects (id, name) VALUES (7, 'p');"
    "INSERT INTO storage_pools (id, name, driver) VALUES (1, 'local', 'dir');"
    "INSERT INTO instances (id, node_id, project_id, name, architecture, type, creation_date, storage_pool_id)"
    " VALUES (1, 11, 7, 'd', 1, 0, 0, 1), (2, 11, 7, 'db', 1, 0, 0, 1), (3, 11, 7, 'unused', 1, 0, 0, 1);"
    "INSERT INTO instances_replicas (id, instance_id, node_id, storage_pool_id, volume, taken_date) VALUES"
    " (1, 1, 12, 1, 'v1', 200), (2, 2, 12, 1, 'v2', 200), (3, 2, 13, 1, 'v3', 300), (4, 3, 12, 1, 'v4', 100),"
    " (5, 3, 13, 1, 'v5', 200);"
    "INSERT INTO unused_failovers VALUES (3, 1, 13, 100, 0, 1, 0);"
    "INSERT INTO warnings (id, uuid, project_id, entity_type, entity, type_code, status, first_seen_date,"
    " last_seen_date, last_message, count) VALUES"
    " (1, 'w1', 7, 'url', '/1.0/instances/db?project=p', 9, 1, 250, 250, '', 1),"
    " (2, 'w2', 7, 'url', '/1.0/instances/unused?project=p', 9, 1, 250, 250, '', 1);"
    "INSERT INTO warnings_lost_copies (warning_id, instance_id) VALUES (1, 1), (2, 1);";

static struct sql *sql;
static struct arena arena;

static void check(int status, const struct error *err)
{
    if (status != STATUS_OK) {
        fail_msg("%s", err->text);
    }
}

static int upgrade_database(void **state)
{
    struct error err = ERROR_INIT;
    arena_init(&arena);
    check(sql_open(":memory:", SQL_CREATE, &sql, &err), &err);
    check(schema_create(sql, &err), &err);
    for (int version = 1; version <= db_schema_version(); version++) {
        const struct schema_step step = schema_step(version);
        if (strstr(step.name, "lineages") != NULL) {
            check(sql_script(sql, FORMER_ROWS, &err), &err);
        }
        check(sql_script(sql, "BEGIN", &err), &err);
        check(schema_run(sql, version, step.text, strlen(step.text), 0, &err), &err);
        check(sql_script(sql, "COMMIT", &err), &err);
    }
    return 0;
}

static int close_database(void **state)
{
    sql_close(sql);
    arena_clear(&arena);
    return 0;
}

static int drop(struct replica_filter filter)
{
    struct error err = ERROR_INIT;
    return replicas_drop(sql, &filter, &err);
}

static void an_upgrade_keeps_the_replicas_that_may_be_newer(void **state)
{
    assert_int_equal(drop((struct replica_filter){.id = 1}), STATUS_OK);
    assert_int_equal(drop((struct replica_filter){.id = 2}), STATUS_FAILED_PRECONDITION);
    assert_int_equal(drop((struct replica_filter){.instance = 2, .member = 12}), STATUS_FAILED_PRECONDITION);
    assert_int_equal(drop((struct replica_filter){.instance = 2, .member = 13}), STATUS_OK);
    assert_int_equal(drop((struct replica_filter){.id = 4}), STATUS_OK);
    assert_int_equal(drop((struct replica_filter){.id = 5}), STATUS_FAILED_PRECONDITION);
    assert_int_equal(drop((struct replica_filter){.instance = 3}), STATUS_OK);
}

static void copies_of_an_unused_instance_add_no_writes(void **state)
{
    struct error err = ERROR_INIT;
    const char *copy = NULL, *later = NULL;
    check(lineage_continue(sql, 1, "0:0.200", &arena, &err), &err);
    check(lineage_take(sql, 1, &arena, &copy, &err), &err);
    check(lineage_take(sql, 1, &arena, &later, &err), &err);
    assert_int_equal(lineage_compare(copy, later), LINEAGE_ANCESTOR);
    check(sql_exec(sql, &err, "UPDATE instances_replicas SET lineage = ?1 WHERE id = 1", "s", copy), &err);
    check(replicas_rewind(sql, 1, "0:0.200", &err), &err);
    check(lineage_continue(sql, 1, LINEAGE_FIRST, &arena, &err), &err);
    assert_int_equal(drop((struct replica_filter){.id = 1}), STATUS_OK);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(an_upgrade_keeps_the_replicas_that_may_be_newer, upgrade_database,
                                        close_database),
        cmocka_unit_test_setup_teardown(copies_of_an_unused_instance_add_no_writes, upgrade_database, close_database),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
