/* The addresses on an uplink, in a database in memory. */
#include "server/services/networks/addresses/external_subnets.h"
#include "storage/db_private.h"

#include <setjmp.h>

#include <cmocka.h>
#include <stdcountof.h>

enum { UPLINK = 1, OWN = 3, NEIGHBOUR = 4, ON_OTHER_UPLINK = 5 };

struct daemon *the_daemon;

static struct sql *sql;
static struct arena arena;
static unsigned statements;

static int count_statement(unsigned event, void *ud, void *statement, void *text)
{
    statements++;
    return 0;
}

/* `pairs` are keys and values, and end with NULL. */
static void add_network(int64_t id, enum network_type type, const char *const *pairs)
{
    assert_int_equal(
        sql_exec(sql, ERROR_IGNORED,
                 "INSERT INTO networks (id, project_id, name, type, state) VALUES (?1, 1, 'n' || ?1, ?2, 1)", "ii", id,
                 (int64_t)type),
        STATUS_OK);
    for (; *pairs != NULL; pairs += 2) {
        assert_int_equal(sql_exec(sql, ERROR_IGNORED,
                                  "INSERT INTO networks_config (network_id, key, value) VALUES (?1, ?2, ?3)", "iss", id,
                                  pairs[0], pairs[1]),
                         STATUS_OK);
    }
}
#define ADD_NETWORK(id, type, ...) add_network(id, type, (const char *const[]){__VA_ARGS__, NULL})

static int set_up(void **state)
{
    arena_init(&arena);
    assert_int_equal(sql_open(":memory:", SQL_CREATE, &sql, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(schema_create(sql, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(sql_script(sql, "BEGIN", ERROR_IGNORED), STATUS_OK);
    for (int version = 1; version <= db_schema_version(); version++) {
        const char *text = schema_step(version).text;
        assert_int_equal(schema_run(sql, version, text, strlen(text), 0, ERROR_IGNORED), STATUS_OK);
    }
    assert_int_equal(sql_script(sql, "INSERT INTO ovn_identity VALUES (1, '0123abcd')", ERROR_IGNORED), STATUS_OK);
    for (int64_t id = UPLINK; id < OWN; id++) {
        ADD_NETWORK(id, NETWORK_PHYSICAL, "ipv4.gateway", "198.18.0.1/16", "ipv4.routes", "0.0.0.0/0", "ipv6.routes",
                    "2001:db8::/32");
    }
    ADD_NETWORK(OWN, NETWORK_OVN, "network", "n1", "volatile.network.ipv4.address", "198.18.0.3");
    ADD_NETWORK(NEIGHBOUR, NETWORK_OVN, "network", "n1", "volatile.network.ipv4.address", "198.18.0.4", "ipv4.nat",
                "yes", "ipv4.address", "10.4.0.1/24", "ipv4.nat.address", "203.0.113.4", "ipv6.address",
                "2001:db8:4::1/64", "ipv6.nat", "false");
    ADD_NETWORK(ON_OTHER_UPLINK, NETWORK_OVN, "network", "n2", "volatile.network.ipv4.address", "198.18.0.5",
                "ipv4.address", "10.5.0.1/24");
    assert_int_equal(sql_script(sql,
                                "INSERT INTO networks_load_balancers (network_id, listen_address, content)"
                                " VALUES (4, '203.0.113.40', ''), (5, '203.0.113.50', '')",
                                ERROR_IGNORED),
                     STATUS_OK);
    return sqlite3_trace_v2(sql_handle(sql), SQLITE_TRACE_STMT, count_statement, NULL);
}

static int tear_down(void **state)
{
    sql_close(sql);
    arena_clear(&arena);
    return 0;
}

static bool can_listen(const char *text)
{
    struct subnet address;
    struct error err = ERROR_INIT;
    struct stored_network network;
    assert_int_equal(address_parse(text, &address), 0);
    assert_int_equal(network_load_id(sql, OWN, &network, &arena, &err), STATUS_OK);
    if (ovn_check_listen_address(sql, &network, &address, &arena, &err) == STATUS_OK) {
        return true;
    }
    assert_non_null(strstr(err.text, "overlaps with another OVN network"));
    return false;
}

static void only_visible_addresses_of_the_same_uplink_conflict(void **state)
{
    const char *const taken[] = {"198.18.0.1", "198.18.0.4", "203.0.113.4", "2001:db8:4::9", "203.0.113.40"};
    const char *const usable[] = {"198.18.0.3", "10.4.0.9", "198.18.0.5", "10.5.0.9", "203.0.113.50"};
    for (size_t i = 0; i < countof(taken); i++) {
        assert_false(can_listen(taken[i]));
        assert_true(can_listen(usable[i]));
    }
}

static void more_networks_need_no_more_statements(void **state)
{
    statements = 0;
    assert_true(can_listen("198.18.1.200"));
    const unsigned with_few = statements;
    for (int host = 10; host < 250; host++) {
        ADD_NETWORK(host, NETWORK_OVN, "network", "n1", "volatile.network.ipv4.address",
                    arena_printf(&arena, "198.18.1.%d", host));
    }
    statements = 0;
    assert_false(can_listen("198.18.1.200"));
    assert_in_range(statements, 1, with_few);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(only_visible_addresses_of_the_same_uplink_conflict, set_up, tear_down),
        cmocka_unit_test_setup_teardown(more_networks_need_no_more_statements, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
