/* The rules for changing Ceph and for losing its hosts, on states that are parsed from reports in Ceph's format. */
#include "server/services/ceph/plan.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

#define GIB (INT64_C(1) << 30)

enum { HOSTS = 4, OSDS_MAX = 8 };

/* OSD n is on the member n % 4 + 1. The first three hosts have a monitor, and the one group is on the OSDs 0 to 2. */
static struct fixture {
    struct arena arena;
    struct ceph_host hosts[HOSTS];
    struct ceph_host former; /* the first host as Ceph knows it, if it has changed since */
    CephHostFacts facts[HOSTS];
    Covey__Internal__V1__CephDiskFacts disks[HOSTS], *disk_lists[HOSTS];
    Covey__V1__CephNewDisk wishes[HOSTS], *wish_list[HOSTS];
    CephChange change;
    int osds;
    bool down[OSDS_MAX], monitor_down[HOSTS], manager_down[HOSTS];
    int min_size;
    const char *check, *flags; /* a health check, and the flags of the OSD map */
    const char *pool_flags;
    bool has_cephfs_pool; /* an OSD pool of a file system that no longer exists, which has reached its quota */
    int64_t gib[OSDS_MAX];
    const char *group;
    struct ceph_state state;
    struct ceph_planning planning;
} f;

static int set_up(void **state)
{
    f = (struct fixture){.change = COVEY__V1__CEPH_CHANGE__INIT, .osds = 3, .min_size = 2, .group = "active+clean"};
    arena_init(&f.arena);
    for (int i = 0; i < HOSTS; i++) {
        covey__internal__v1__ceph_host_facts__init(&f.facts[i]);
        covey__internal__v1__ceph_disk_facts__init(&f.disks[i]);
        covey__v1__ceph_new_disk__init(&f.wishes[i]);
        f.hosts[i] = (struct ceph_host){.id = (uint64_t)i + 1,
                                        .name = arena_printf(&f.arena, "node%d", i + 1),
                                        .address = "192.0.2.1:8443",
                                        .online = true,
                                        .facts = &f.facts[i]};
        f.disks[i].path = f.wishes[i].path = "/dev/sdb";
        f.disks[i].stable_path = "/dev/disk/by-id/b";
        f.disks[i].identity = f.wishes[i].member = (char *)f.hosts[i].name;
        f.disks[i].blank = true;
        f.disks[i].size = 100 * GIB;
        f.disk_lists[i] = &f.disks[i];
        f.wish_list[i] = &f.wishes[i];
        f.facts[i].disks = &f.disk_lists[i];
        f.facts[i].n_disks = 1;
        f.facts[i].memory_bytes = 16 * GIB;
    }
    for (int i = 0; i < OSDS_MAX; i++) {
        f.gib[i] = 100;
    }
    f.change.add = f.wish_list;
    return 0;
}

static int tear_down(void **state)
{
    arena_clear(&f.arena);
    return 0;
}

static void parse_managers(void)
{
    json_t *map = json_pack("{s:s,s:[]}", "active_name", "", "standbys");
    for (int i = 0; i < 3 && i < f.osds; i++) {
        if (!f.manager_down[i]) {
            const char *host = ceph_host_name(f.hosts[i].name, f.hosts[i].id, &f.arena);
            json_array_append_new(json_object_get(map, "standbys"), json_pack("{s:s,s:i}", "name", host, "gid", i + 1));
        }
    }
    ceph_state_parse_managers(map, &f.arena, &f.state);
    json_decref(map);
}

static void parse_state(void)
{
    json_t *osds = json_array(), *metadata = json_array(), *buckets = json_array(), *usage = json_array();
    json_t *monitors = json_array(), *quorum = json_array();
    for (int i = 0; i < f.osds; i++) {
        const struct ceph_host *member = i == 0 && f.former.id != 0 ? &f.former : &f.hosts[i % HOSTS];
        const char *host = ceph_host_name(member->name, member->id, &f.arena);
        json_array_append_new(osds, json_pack("{s:i,s:s,s:i,s:i}", "osd", i, "uuid",
                                              arena_printf(&f.arena, "uuid%d", i), "up", !f.down[i], "in", 1));
        json_array_append_new(metadata, json_pack("{s:i,s:s}", "id", i, "bluestore_bdev_size",
                                                  arena_printf(&f.arena, "%lld", (long long)f.gib[i] * GIB)));
        json_array_append_new(buckets, json_pack("{s:s,s:s,s:[{s:i,s:i}]}", "name", host, "type_name", "host", "items",
                                                 "id", i, "weight", 6553));
        json_array_append_new(usage, json_pack("{s:i,s:i}", "osd", i, "kb_used", i < 3 ? 50 << 20 : 0));
        if (i < 3) {
            json_array_append_new(monitors,
                                  json_pack("{s:i,s:s,s:s}", "rank", i, "name", host, "addr", "[fd00::1]:6789/0"));
        }
        if (i < 3 && !f.monitor_down[i]) {
            json_array_append_new(quorum, json_integer(i));
        }
    }
    json_t *report = json_pack("{s:{s:{s:{}}},s:{s:s*,s:o,s:[{s:i,s:s,s:i}]},s:o,s:{s:o},s:{s:o},s:o}", "health",
                               "checks", f.check != NULL ? f.check : "TOO_FEW_PGS", "osdmap", "flags", f.flags, "osds",
                               osds, "pools", "pool", 1, "pool_name", "ceph", "min_size", f.min_size, "osd_metadata",
                               metadata, "crushmap", "buckets", buckets, "monmap", "mons", monitors, "quorum", quorum);
    json_t *dump = json_pack("{s:b,s:o,s:[{s:s,s:s*,s:[iii]}]}", "pg_ready", 1, "osd_stats", usage, "pg_stats", "pgid",
                             "1.0", "state", f.group, "acting", 0, 1, 2);
    json_t *pools = json_object_get(json_object_get(report, "osdmap"), "pools");
    json_object_set_new(json_array_get(pools, 0), "flags_names", json_string(f.pool_flags != NULL ? f.pool_flags : ""));
    if (f.has_cephfs_pool) {
        json_array_append_new(pools, json_pack("{s:i,s:s,s:s,s:{s:{}}}", "pool", 2, "pool_name", "cephfs-metadata",
                                               "flags_names", "full,full_quota", "application_metadata", "cephfs"));
    }
    ceph_state_parse(report, f.group != NULL && f.osds > 0 ? dump : NULL, &f.arena, &f.state);
    parse_managers();
    json_decref(report);
    json_decref(dump);
}

/* The plan must have exactly one problem, which contains the text; or with NULL none. */
static void expect(const char *problem)
{
    parse_state();
    f.planning = (struct ceph_planning){.change = &f.change,
                                        .hosts = {.list = f.hosts, .count = HOSTS},
                                        .state = &f.state,
                                        .exists = f.osds > 0,
                                        .cluster_id = "own",
                                        .network = "",
                                        .pool_driver = f.osds > 0 ? "ceph" : NULL,
                                        .pool_created = f.osds > 0,
                                        .applying = f.planning.applying,
                                        .arena = &f.arena};
    ceph_plan(&f.planning);
    const Covey__V1__CephPlan *plan = f.planning.plan;
    if (plan->n_problems != (problem != NULL) || (problem != NULL && strstr(plan->problems[0], problem) == NULL)) {
        fail_msg("expected %s, got %zu problems: %s", problem != NULL ? problem : "none", plan->n_problems,
                 plan->n_problems > 0 ? plan->problems[0] : "");
    }
}

static void set_up_checks_hosts(void **state)
{
    f.osds = 0;
    f.change.n_add = 2;
    expect("at least three hosts");
    f.change.n_add = 3;
    expect(NULL);
    assert_true(f.planning.task->create_pool);
    assert_int_equal(f.planning.task->first_member, 1);
    f.facts[1].memory_bytes = 4 * GIB;
    expect("node2: it has 4.0 GiB of memory, but Ceph needs 6 GiB");
    f.facts[1].memory_bytes = 8 * GIB;
    f.facts[3].has_ceph = true;
    expect("node4: it has files of another Ceph cluster");
    f.facts[3].owner = "own";
    expect(NULL);
    assert_int_equal(f.planning.task->first_member, 4);
    f.hosts[3].facts = NULL;
    expect("node4: it is offline");
}

static void the_network_must_connect_the_hosts(void **state)
{
    char *addresses[HOSTS][2];
    f.osds = 0;
    f.change.n_add = 3;
    for (int i = 0; i < HOSTS; i++) {
        addresses[i][0] = "127.0.0.1";
        addresses[i][1] = arena_printf(&f.arena, "192.0.2.%d", i + 1);
        f.facts[i].addresses = addresses[i];
        f.facts[i].n_addresses = 2;
    }
    f.change.network = "0.0.0.0/0";
    expect(NULL);
    addresses[2][1] = addresses[0][1];
    expect("node3: its address in Ceph's network, 192.0.2.1, is also that of node1");
    addresses[2][1] = "::1";
    expect("node3: it has no address");
    f.change.network = "";
    f.hosts[1].blocked_port = 6800;
    expect("node2: its TCP port 6800 cannot be reached");
}

static void data_is_erased_only_beyond_doubt(void **state)
{
    f.change.n_add = 1;
    f.wishes[0].wipe = true;
    expect(NULL);
    assert_false(f.planning.task->add[0]->disk->wipe); /* data that appears after the plan is kept */
    f.disks[0].blank = f.wishes[0].wipe = false;
    expect("name it /dev/disk/by-id/b");
    f.disks[0].content = "ext4";
    expect("contains data (ext4)");
    f.wishes[0].wipe = f.change.reviewed = true;
    expect(NULL);
    f.planning.applying = true;
    expect("lacks the identity");
    f.wishes[0].identity = "of an earlier boot";
    expect("may no longer be the disk");
    f.planning.applying = false;
    expect("contains data (ext4)");
    f.wishes[0].identity = "node1";
    f.disks[0].busy = true;
    expect("is in use");
    f.disks[0].osd_uuid = "uuid1";
    expect("holds osd.1");
    f.disks[0].osd_uuid = "uuid0";
    expect(NULL);
    assert_string_equal(f.planning.task->add[0]->disk->identity, "");
}

static void removals_keep_the_data(void **state)
{
    f.change.remove = (char *[]){"osd.0"};
    f.change.n_remove = 1;
    expect("Only 2 hosts");
    f.change.n_add = 1;
    expect(NULL);
    f.disks[0].size = 55 * GIB;
    expect("too small for three copies of 50.0 GiB");
    f.change.n_add = 0;
    f.down[0] = true;
    expect(NULL);
    f.down[1] = true; /* the manager still calls the group active */
    expect("too few working copies");
    f.down[1] = false;
    f.group = "active+recovery_unfound+degraded";
    expect("too few working copies");
    f.group = NULL;
    expect("No manager");
    f.change.remove[0] = "osd.9";
    expect("no OSD");
}

static void replacements_can_be_repeated(void **state)
{
    f.osds = 5;
    f.change.remove = (char *[]){"osd.0"};
    f.change.n_remove = f.change.n_add = 1;
    f.gib[3] = 0;
    f.disks[0].osd_uuid = "uuid4"; /* the first attempt has created this OSD, which is down */
    f.down[4] = true;
    expect(NULL);
    f.disks[0].problem = "does not exist";
    expect("node1: /dev/sdb does not exist");
}

static void hosts_hand_over_their_monitor(void **state)
{
    f.osds = 4;
    f.change.remove_host = "node1";
    expect(NULL);
    assert_string_equal(f.planning.plan->steps[0], "Start a monitor and a manager on node4.");
    f.hosts[3].online = false;
    expect("No other host can take over");
    f.hosts[0].online = false;
    f.down[0] = true;
    expect("covey cannot reach");
    f.monitor_down[0] = true;
    expect(NULL);
    f.monitor_down[1] = true;
    expect("no quorum");
    f.monitor_down[1] = false;
    f.change.remove_host = "node1-m1";
    expect(NULL);
    assert_int_equal(f.planning.task->leaving_member, 1);

    f.change.remove_host = "node1";
    f.former = f.hosts[0];
    f.hosts[0].name = "renamed";
    expect("Neither the cluster nor Ceph");
    f.hosts[0].id = 9; /* the member has been removed, and another has joined */
    expect(NULL);
    assert_int_equal(f.planning.task->leaving_member, 1);
}

static void losses_are_counted(void **state)
{
    const struct ceph_hosts hosts = {.list = f.hosts, .count = HOSTS};
    const uint64_t lost[] = {1, 2};
    parse_state();
    assert_null(ceph_outage_without(&f.state, lost, 1, &f.arena));
    assert_string_equal(ceph_outage_without(&f.state, lost, 2, &f.arena), "only 1 of its 3 monitors would be left");
    assert_null(ceph_judge(&f.state, &hosts, &f.arena).obstacle);
    assert_string_equal(ceph_describe(&f.state, &hosts, &f.arena)->state, "Healthy");
    assert_string_equal(ceph_monitor_addresses(f.state.monitors[0].address, &f.arena),
                        "[v2:[fd00::1]:3300,v1:[fd00::1]:6789]");
    f.group = "active+recovering+degraded";
    parse_state();
    assert_non_null(ceph_outage_without(&f.state, lost, 1, &f.arena));
    assert_non_null(ceph_judge(&f.state, &hosts, &f.arena).obstacle);
    assert_string_equal(ceph_describe(&f.state, &hosts, &f.arena)->state, "Degraded");
    f.down[1] = f.down[2] = true;
    parse_state();
    assert_string_equal(ceph_describe(&f.state, &hosts, &f.arena)->state, "Unavailable");
}

/* The status must have this state, and its first fault's fix must contain the text. */
static struct ceph_verdict expect_status(const char *wanted, const char *fix)
{
    const struct ceph_hosts hosts = {.list = f.hosts, .count = HOSTS};
    parse_state();
    const Covey__V1__CephStatus *status = ceph_describe(&f.state, &hosts, &f.arena);
    assert_string_equal(status->state, wanted);
    if (status->n_faults == 0 || strstr(status->faults[0]->fix, fix) == NULL) {
        fail_msg("expected %s, got %s", fix, status->n_faults > 0 ? status->faults[0]->fix : "no fault");
    }
    return ceph_judge(&f.state, &hosts, &f.arena);
}

static void an_outage_counts_everywhere(void **state)
{
    static const char *const cases[][3] = {{"OSD_FULL", NULL, "set-full-ratio 0.97"},
                                           {"POOL_FULL", NULL, "set-quota"},
                                           {NULL, "pauserd,pausewr", "unpause"}};
    const uint64_t without_daemons = 4;
    for (size_t i = 0; i < countof(cases); i++) {
        f.check = cases[i][0];
        f.flags = cases[i][1];
        f.pool_flags = str_eq(f.check, "POOL_FULL") ? "hashpspool,full,full_quota" : NULL;
        const struct ceph_verdict verdict = expect_status("Unavailable", cases[i][2]);
        assert_non_null(verdict.obstacle);
        assert_false(verdict.serves_rbd);
        assert_string_equal(ceph_outage_without(&f.state, &without_daemons, 1, &f.arena), verdict.outage);
    }
}

static void unused_pools_cause_no_outage(void **state)
{
    struct ceph_hosts hosts = {.list = f.hosts, .count = HOSTS};
    f.check = "POOL_FULL";
    f.has_cephfs_pool = true;
    parse_state();
    assert_int_equal(ceph_judge(&f.state, &hosts, &f.arena).health, CEPH_HEALTHY);
    hosts.use_cephfs = true;
    const struct ceph_verdict verdict = ceph_judge(&f.state, &hosts, &f.arena);
    assert_int_equal(verdict.health, CEPH_UNAVAILABLE);
    assert_true(verdict.serves_rbd);
    assert_non_null(strstr(verdict.faults[0].advice->text, "--recover"));
}

static void a_standby_manager_is_missed(void **state)
{
    f.manager_down[2] = true;
    assert_string_equal(expect_status("Degraded", "covey ceph add node3=").obstacle, "Ceph's manager on node3 is down");
    f.change.n_add = 1;
    expect(NULL);
    assert_string_equal(f.planning.plan->steps[0], "Start the manager on node3 again.");
}

static void the_loss_of_two_hosts_has_a_way_out(void **state)
{
    f.hosts[1].online = f.hosts[2].online = false;
    f.monitor_down[1] = f.monitor_down[2] = true;
    expect_status("Unknown", "ceph osd down 1 2; ceph osd out 1 2"); /* one OSD cannot report the others */
    f.down[1] = f.down[2] = true;
    expect_status("Unavailable", "ceph osd down 1 2; ceph osd out 1 2");
    f.down[2] = f.monitor_down[2] = false;
    expect_status("Degraded", "covey ceph remove-host node2\".");
}

static void a_single_copy_is_a_fault(void **state)
{
    f.min_size = 1;
    expect_status("Degraded", "ceph osd pool set ceph min_size 2");
}

static void shutdowns_wait_for_instances(void **state)
{
    const struct ceph_hosts hosts = {.list = f.hosts, .count = HOSTS};
    enum ceph_shutdown_phase phases[HOSTS] = {CEPH_STOPS_INSTANCES, CEPH_HAS_STOPPED, CEPH_STOPS_INSTANCES};
    assert_ptr_equal(ceph_find_awaited_member(&hosts, phases, 1, false), &f.hosts[2]);
    phases[2] = CEPH_HAS_STOPPED;
    assert_ptr_equal(ceph_find_awaited_member(&hosts, phases, 1, true), &f.hosts[3]);
    assert_null(ceph_find_awaited_member(&hosts, phases, 1, false));
    f.hosts[3].online = false;
    assert_null(ceph_find_awaited_member(&hosts, phases, 1, true));
}

static void names_and_groups(void **state)
{
    assert_string_equal(ceph_host_name("-a.b-m7", 12, &f.arena), "xa-b-m7-m12");
    assert_int_equal(ceph_host_member("xa-b-m7-m12"), 12);
    assert_int_equal(ceph_host_member("node-1"), 0);
    assert_int_equal(ceph_groups_for(3), 64);
    assert_int_equal(ceph_groups_for(30), 512);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(set_up_checks_hosts, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_network_must_connect_the_hosts, set_up, tear_down),
        cmocka_unit_test_setup_teardown(data_is_erased_only_beyond_doubt, set_up, tear_down),
        cmocka_unit_test_setup_teardown(removals_keep_the_data, set_up, tear_down),
        cmocka_unit_test_setup_teardown(replacements_can_be_repeated, set_up, tear_down),
        cmocka_unit_test_setup_teardown(hosts_hand_over_their_monitor, set_up, tear_down),
        cmocka_unit_test_setup_teardown(losses_are_counted, set_up, tear_down),
        cmocka_unit_test_setup_teardown(an_outage_counts_everywhere, set_up, tear_down),
        cmocka_unit_test_setup_teardown(unused_pools_cause_no_outage, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_standby_manager_is_missed, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_loss_of_two_hosts_has_a_way_out, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_single_copy_is_a_fault, set_up, tear_down),
        cmocka_unit_test_setup_teardown(shutdowns_wait_for_instances, set_up, tear_down),
        cmocka_unit_test_setup_teardown(names_and_groups, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
