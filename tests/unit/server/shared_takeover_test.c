/* The instances of a removed member in a shared pool get a new member, and their overlay NICs follow them. */
#include "server/ha/replicas/failover.h"

#include "memory_database.h"
#include "proto/rpc/registry.h"
#include "server/services/instances/admission/nics.h"
#include <stdcountof.h>

struct daemon *the_daemon;

enum { HEIR = 1, LOST = 2, IN_SHARED_POOL = 1, IN_LOCAL_POOL = 2 };

static const char rows[] =
    "INSERT INTO nodes (id, name, address, schema, api_extensions, arch)"
    " VALUES (1, 'heir', '192.0.2.1:8443', 1, 1, 2), (2, 'lost', '192.0.2.2:8443', 1, 1, 2);"
    "INSERT INTO storage_pools (id, name, driver, state) VALUES (1, 'shared', 'ceph', 1), (2, 'local', 'dir', 1);"
    "INSERT INTO networks (id, project_id, name, state) VALUES (1, 1, 'net0', 1);"
    "INSERT INTO networks_config (network_id, key, value)"
    " VALUES (1, 'bridge.mode', 'overlay'), (1, 'ipv4.address', '10.0.0.1/24');"
    "INSERT INTO instances (id, node_id, project_id, name, architecture, storage_pool_id)"
    " VALUES (1, 2, 1, 'c1', 2, 1), (2, 2, 1, 'c2', 2, 2);"
    "INSERT INTO instances_config (instance_id, key, value)"
    " SELECT id, 'volatile.eth0.hwaddr', '00:16:3e:00:00:0' || id FROM instances;"
    "INSERT INTO instances_devices (id, instance_id, name) SELECT id, id, 'eth0' FROM instances;"
    "INSERT INTO instances_devices_config (instance_device_id, key, value)"
    " SELECT id, 'type', 'nic' FROM instances UNION ALL SELECT id, 'network', 'net0' FROM instances";

static void assert_location(struct sql *sql, int64_t instance, int64_t member)
{
    static const char *const queries[] = {"SELECT node_id FROM instances WHERE id = ?1",
                                          "SELECT location FROM networks_addresses WHERE instance_id = ?1"};
    for (size_t i = 0; i < countof(queries); i++) {
        int64_t found = 0;
        assert_int_equal(sql_get_int(sql, &found, ERROR_IGNORED, queries[i], "i", instance), STATUS_OK);
        assert_int_equal(found, member);
    }
}

static void nics_follow_their_instances(void **state)
{
    struct sql *sql = open_memory_database(rows);
    assert_int_equal(instance_nics_hook(sql, NIC_CREATE, IN_SHARED_POOL, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(instance_nics_hook(sql, NIC_CREATE, IN_LOCAL_POOL, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(shared_reassign(sql, IN_SHARED_POOL, HEIR, ERROR_IGNORED), STATUS_OK);
    assert_location(sql, IN_SHARED_POOL, HEIR);
    assert_location(sql, IN_LOCAL_POOL, LOST);
    sql_close(sql);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(nics_follow_their_instances)};
    registry_init();
    background_end(); /* there is no daemon that could deliver the changes */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
