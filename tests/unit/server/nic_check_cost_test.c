/* Every creation checks the instance's NICs, so that check must not read the member's other instances. */
#include "server/services/instances/instance.h"

#include "memory_database.h"
#include "proto/rpc/registry.h"

struct daemon *the_daemon;

static const char member[] =
    "INSERT INTO nodes (id, name, address, schema, api_extensions, arch) VALUES (1, 'one', '192.0.2.1:8443', 1, 1, 2)";
static const char others[] = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)"
                             " INSERT INTO instances (node_id, project_id, name, architecture)"
                             " SELECT 1, 1, 'c' || i, 2 FROM n";

static int64_t steps_for_one_check(struct sql *sql)
{
    const struct instance who = {.project = "default", .project_id = 1, .name = "new", .member = 1};
    struct arena arena;
    int64_t steps = 0;
    arena_init(&arena);
    count_steps_in(sql, &steps);
    assert_int_equal(instance_check_nics(sql, &who, NULL, &who.expanded.devices, &arena, ERROR_IGNORED), STATUS_OK);
    count_steps_in(sql, NULL);
    arena_clear(&arena);
    return steps;
}

static void cost_does_not_grow_with_other_instances(void **state)
{
    struct sql *sql = open_memory_database(member);
    steps_for_one_check(sql); /* prepares the statements */
    const int64_t alone = steps_for_one_check(sql);
    assert_int_equal(sql_script(sql, others, ERROR_IGNORED), STATUS_OK);
    assert_in_range(steps_for_one_check(sql), 1, 2 * alone);
    sql_close(sql);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(cost_does_not_grow_with_other_instances)};
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
