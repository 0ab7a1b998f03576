/* The schema step that binds the names in earlier snapshots, and the changes of those references. */
#include "server/services/instances/read/snapshots.h"

#include "memory_database.h"
#include "proto/rpc/registry.h"
#include "server/services/volumes/bindings.h"

struct daemon *the_daemon;

static struct sql *sql;
static struct arena arena;

/* Instance 1 is on member 1, instance 2 on member 2, and instance 3 in a project with its own profiles and volumes. */
static const char OBJECTS[] =
    "INSERT INTO nodes (id, name, address, schema, api_extensions, arch) VALUES"
    " (101, 'one', 'a', 0, 0, 2), (102, 'two', 'b', 0, 0, 2);"
    "INSERT INTO projects (id, name) VALUES (2, 'apart');"
    "INSERT INTO storage_pools (id, name, driver) VALUES (1, 'local', 'dir'), (2, 'remote', 'ceph');"
    "INSERT INTO storage_volumes (id, storage_pool_id, node_id, project_id, type, name, volume) VALUES"
    " (1, 1, 101, 1, 2, 'data', 'a'), (2, 1, 102, 1, 2, 'data', 'b'), (3, 1, 101, 2, 2, 'data', 'c'),"
    " (4, 2, 102, 1, 2, 'far', 'd'), (5, 2, 101, 1, 2, 'sales', 'e'), (6, 1, 101, 1, 2, 'orders', 'f');"
    "INSERT INTO storage_volumes (id, storage_pool_id, node_id, project_id, type, name, volume, creation_date) VALUES"
    " (70, 1, 101, 1, 2, 'gone', 'later', 9000000000000000000);" /* a namesake that is newer than the snapshots */
    "INSERT INTO networks (id, project_id, name) VALUES (1, 1, 'net'), (2, 1, 'renamed');"
    "INSERT INTO networks_acls (id, project_id, name, content) VALUES (1, 1, 'open', ''), (2, 1, 'closed', '');"
    "INSERT INTO profiles (id, project_id, name) VALUES (11, 1, 'web'), (12, 2, 'web');"
    "INSERT INTO instances (id, node_id, project_id, name, architecture, creation_date) VALUES"
    " (1, 101, 1, 'a', 2, 0), (2, 102, 1, 'b', 2, 0), (3, 101, 2, 'c', 2, 0);";

/* Snapshot 4 does not show yet that "data" became "orders" and then "sales", and that "net" became "renamed". */
static const char PENDING[] =
    "INSERT INTO snapshot_renames (id, kind, name, new_name, pool, new_pool) VALUES"
    " (1, 0, 'data', 'orders', 'local', 'local'), (2, 1, 'net', 'renamed', '', ''),"
    " (3, 0, 'orders', 'sales', 'local', 'remote');"
    "INSERT INTO snapshot_renames_pending (snapshot_id, rename_id) VALUES (4, 1), (4, 2), (4, 3);"
    "INSERT INTO instances_snapshots (id, instance_id, name, volume, creation_date, instance)"
    " VALUES (5, 1, 'damaged', '5', 0, x'22ff01'), (6, 1, 'empty', '6', 0, x'')";

static void run_script(const char *script)
{
    struct error err = ERROR_INIT;
    if (sql_script(sql, script, &err) != STATUS_OK) {
        fail_msg("%s", err.text);
    }
}

static void add_device(struct device_set *devices, const char *name, const char *const *options)
{
    struct device_settings *device = devices_add(devices, name, &arena);
    for (; *options != NULL; options += 2) {
        settings_set(&device->options, options[0], options[1], &arena);
    }
}
#define ADD_DEVICE(devices, name, ...) add_device(devices, name, (const char *const[]){__VA_ARGS__, NULL})

static void insert_former_snapshot(int64_t id, int64_t instance)
{
    struct device_set devices = {};
    Covey__V1__InstanceSnapshot was = COVEY__V1__INSTANCE_SNAPSHOT__INIT;
    ADD_DEVICE(&devices, "data", "type", "disk", "pool", "local", "source", "data/part", "path", "/data");
    ADD_DEVICE(&devices, "eth0", "type", "nic", "network", "net", "security.acls", "closed, lost");
    ADD_DEVICE(&devices, "eth1", "type", "nic", "nictype", "bridged", "parent", "br0");
    was.devices =
        devices_to_map(&devices, &covey__v1__instance_snapshot__devices_entry__descriptor, &was.n_devices, &arena);
    ADD_DEVICE(&devices, "far", "type", "disk", "pool", "remote", "source", "far");
    ADD_DEVICE(&devices, "gone", "type", "disk", "pool", "local", "source", "gone", "path", "/gone");
    ADD_DEVICE(&devices, "root", "type", "disk", "pool", "local", "path", "/");
    was.expanded_devices = devices_to_map(&devices, &covey__v1__instance_snapshot__expanded_devices_entry__descriptor,
                                          &was.n_expanded_devices, &arena);
    was.profiles = (char *[]){"web"};
    was.n_profiles = 1;
    was.ephemeral = true;

    uint8_t *packed = arena_alloc(&arena, protobuf_c_message_get_packed_size(&was.base));
    const size_t length = protobuf_c_message_pack(&was.base, packed);
    assert_int_equal(sql_exec(sql, ERROR_IGNORED,
                              "INSERT INTO instances_snapshots (id, instance_id, name, volume, creation_date, instance)"
                              " VALUES (?1, ?2, ?1, ?1, 0, ?3)",
                              "iib", id, instance, packed, length),
                     STATUS_OK);
}

static int upgrade_database(void **state)
{
    struct error err = ERROR_INIT;
    arena_init(&arena);
    assert_int_equal(sql_open(":memory:", SQL_CREATE, &sql, &err), STATUS_OK);
    assert_int_equal(schema_create(sql, &err), STATUS_OK);
    for (int version = 1; version <= db_schema_version(); version++) {
        const struct schema_step step = schema_step(version);
        if (strstr(step.name, "snapshot_references") != NULL) {
            run_script(OBJECTS);
            for (int64_t id = 1; id <= 4; id++) {
                insert_former_snapshot(id, id == 4 ? 1 : id);
            }
            run_script(PENDING);
        }
        run_script("BEGIN");
        if (schema_run(sql, version, step.text, strlen(step.text), 0, &err) != STATUS_OK) {
            fail_msg("%s", err.text);
        }
        run_script("COMMIT");
    }
    return 0;
}

static int close_database(void **state)
{
    sql_close(sql);
    arena_clear(&arena);
    return 0;
}

static const struct snapshot *load(int64_t id)
{
    struct snapshot *snapshot = NULL;
    size_t count = 0;
    assert_int_equal(snapshots_load(sql, &(struct snapshot_filter){.id = id}, &arena, &snapshot, &count, ERROR_IGNORED),
                     STATUS_OK);
    assert_int_equal(count, 1);
    return snapshot;
}

static const char *describe_references(int64_t id)
{
    const struct snapshot_references references = load(id)->references;
    const char *text = "";
    for (size_t i = 0; i < references.count; i++) {
        text = arena_printf(&arena, "%s%s%s=%lld", text, i > 0 ? " " : "", references.items[i].label,
                            (long long)references.items[i].id);
    }
    return text;
}

static const char *option(int64_t id, const char *device, const char *key)
{
    const struct device_set devices = snapshot_devices(load(id)->was, &arena);
    return settings_get(&devices_find(&devices, device)->options, key);
}

static void upgrade_binds_what_names_mean_today(void **state)
{
    assert_string_equal(describe_references(1), "data=1 far=4 gone=0 eth0=1 closed=2 lost=0 web=11");
    assert_string_equal(describe_references(2), "data=2 far=4 gone=0 eth0=1 closed=2 lost=0 web=11");
    assert_string_equal(describe_references(3), "data=3 far=0 gone=0 eth0=1 closed=2 lost=0 web=12");
    assert_string_equal(describe_references(5), "");
    assert_string_equal(describe_references(6), "");
}

static void upgrade_applies_pending_renames(void **state)
{
    assert_string_equal(describe_references(4), "data=5 far=4 gone=0 eth0=2 closed=2 lost=0 web=11");
    assert_string_equal(option(4, "data", "pool"), "remote");
    assert_string_equal(option(4, "data", "source"), "sales/part");
    assert_string_equal(option(4, "eth0", "network"), "renamed");
}

static void references_follow_objects_and_not_names(void **state)
{
    run_script("UPDATE networks_acls SET name = 'shut' WHERE id = 2; UPDATE profiles SET name = 'www' WHERE id = 11;"
               "DELETE FROM storage_volumes WHERE id = 1; UPDATE storage_volumes SET name = 'data' WHERE id = 6");
    assert_string_equal(describe_references(1), "data=0 far=4 gone=0 eth0=1 closed=2 lost=0 web=11");
    assert_string_equal(option(1, "eth0", "security.acls"), "shut,lost");
    assert_string_equal(option(1, "eth1", "parent"), "br0");
    assert_string_equal(load(1)->was->profiles[0], "www");
}

static void map_exchanges_volumes_of_one_instance(void **state)
{
    struct volume_map map = {};
    volume_map_add(&map, (struct volume_ref){.id = 1}, (struct volume_ref){.id = 4}, &arena);
    volume_map_add(&map, (struct volume_ref){.id = 4}, (struct volume_ref){.id = 1}, &arena);
    assert_int_equal(references_map_volumes(sql, 1, &map, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(describe_references(1), "data=4 far=1 gone=0 eth0=1 closed=2 lost=0 web=11");
    assert_string_equal(describe_references(2), "data=2 far=4 gone=0 eth0=1 closed=2 lost=0 web=11");
}

static void another_project_has_other_objects(void **state)
{
    run_script("UPDATE instances SET project_id = 1 WHERE id = 3");
    assert_string_equal(describe_references(3), "data=0 far=0 gone=0 eth0=1 closed=2 lost=0 web=0");
    assert_int_equal(references_enter_project(sql, 3, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(describe_references(3), "data=0 far=0 gone=0 eth0=1 closed=2 lost=0 web=11");
}

static void arriving_snapshot_gets_only_attached_volumes(void **state)
{
    const struct snapshot arriving = {.instance_id = 1, .name = "arriving", .was = load(1)->was};
    assert_int_equal(snapshot_insert(sql, &arriving, "", ERROR_IGNORED), STATUS_OK);
    assert_string_equal(describe_references(7), "data=0 far=0 gone=0 eth0=1 closed=2 lost=0 web=11");
    run_script("INSERT INTO instances_disks (instance_id, device, storage_volume_id) VALUES (1, 'data', 1)");
    assert_int_equal(references_bind_disks(sql, 1, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(describe_references(7), "data=1 far=0 gone=0 eth0=1 closed=2 lost=0 web=11");
    assert_int_equal(references_keep_attached(sql, 1, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(describe_references(1), "data=1 far=0 gone=0 eth0=1 closed=2 lost=0 web=11");
}

#define UPGRADED_TEST(name) cmocka_unit_test_setup_teardown(name, upgrade_database, close_database)

int main(void)
{
    const struct CMUnitTest tests[] = {
        UPGRADED_TEST(upgrade_binds_what_names_mean_today),
        UPGRADED_TEST(upgrade_applies_pending_renames),
        UPGRADED_TEST(references_follow_objects_and_not_names),
        UPGRADED_TEST(map_exchanges_volumes_of_one_instance),
        UPGRADED_TEST(another_project_has_other_objects),
        UPGRADED_TEST(arriving_snapshot_gets_only_attached_volumes),
    };
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
