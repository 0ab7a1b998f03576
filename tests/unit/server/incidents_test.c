/* Which conditions form one incident, when an absence is planned, and what the advice is in each state. */
#include "server/ha/incidents/incidents.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include "proto/core/time_units.h"
#include <cmocka.h>

enum { CONDITIONS_MAX = 2100, NOW_S = 1000000 };
#define POOL "/1.0/storage-pools/fast"

static struct {
    struct arena arena;
    struct scene_member members[3];
    struct scene_condition conditions[CONDITIONS_MAX];
    struct scene scene;
    Covey__V1__IncidentReport *report;
} world;
static struct scene_member *const node2 = &world.members[1];

static int64_t ago(int64_t seconds)
{
    return (NOW_S - seconds) * NS_PER_S;
}

static int set_up(void **state)
{
    memset(&world, 0, sizeof world);
    arena_init(&world.arena);
    for (size_t i = 0; i < 3; i++) {
        world.members[i] = (struct scene_member){arena_printf(&world.arena, "node%zu", i + 1), true};
    }
    world.scene = (struct scene){.arena = &world.arena,
                                 .members = world.members,
                                 .member_count = 3,
                                 .conditions = world.conditions,
                                 .clustered = true,
                                 .has_details = true,
                                 .now_ns = ago(0),
                                 .reboot_timeout_s = 600};
    return 0;
}

static int tear_down(void **state)
{
    arena_clear(&world.arena);
    return 0;
}

static struct scene_condition *add(enum warning_kind kind, const char *location, const char *url, const char *cause)
{
    Covey__V1__Problem *problem = arena_alloc(&world.arena, sizeof *problem);
    covey__v1__problem__init(problem);
    problem->check = (char *)condition_kind(kind)->check;
    problem->severity = (char *)warning_severity_name(condition_kind(kind)->severity);
    problem->location = (char *)location;
    problem->entity_url = (char *)url;
    problem->description = (char *)condition_describe(kind, url, cause, &world.arena);
    problem->advice = condition_default_advice(kind, url, location, "UUID", &world.arena);
    problem->fix = advice_text(problem->advice, &world.arena);
    struct scene_condition *condition = &world.conditions[world.scene.condition_count++];
    *condition = (struct scene_condition){.problem = problem, .began_ns = ago(10)};
    return condition;
}

static struct scene_condition *blame(struct scene_condition *condition, const char *culprit)
{
    condition->problem->cause_url = (char *)culprit;
    return condition;
}

static struct scene_condition *involve(struct scene_condition *condition, const char *peers)
{
    condition->problem->peers = (char *)peers;
    return condition;
}

static struct name_list one_name(const char *name)
{
    return (struct name_list){arena_memdup(&world.arena, &name, sizeof(void *)), 1};
}

static const Covey__V1__Incident *expect(size_t incidents, size_t planned)
{
    world.report = incidents_make(&world.scene);
    assert_int_equal(world.report->n_incidents, incidents);
    assert_int_equal(world.report->n_planned, planned);
    return incidents > 0 ? world.report->incidents[0] : world.report->planned[0];
}

static bool advises(const Covey__V1__Incident *incident, const char *text)
{
    for (size_t i = 0; i < incident->n_steps; i++) {
        if (strstr(incident->steps[i]->text, text) != NULL) {
            return true;
        }
    }
    return false;
}

static void take_node2_away(int64_t seconds)
{
    node2->online = false;
    node2->seen_ns = ago(seconds);
    node2->cost.instances = one_name("web");
    add(WARNING_OFFLINE_MEMBER, "node2", "/1.0/cluster/members/node2", "No heartbeat");
    add(WARNING_INSTANCE_STRANDED, "node2", "/1.0/instances/web", "It should run");
    add(WARNING_QUORUM, "", "", "The quorum has no reserve");
}

static void dead_host_is_one_incident(void **state)
{
    take_node2_away(100);
    node2->evacuated = node2->failed_over = true;
    node2->moved = one_name("db");
    involve(add(WARNING_REPLICAS_MISSING, "", "/1.0/instances/a", "node2: is offline"), "node2");
    involve(add(WARNING_REPLICAS_MISSING, "", "/1.0/instances/b", "node2: is offline"), "node2");
    add(WARNING_REPLICA_STARTED, "node2", "/1.0/instances/db", "db has its data as of noon")->lost_data = true;
    const Covey__V1__Incident *incident = expect(1, 0);
    assert_string_equal(incident->title, "node2 is offline");
    assert_string_equal(incident->severity, "high");
    assert_string_equal(incident->failed[0]->text, "node2 has sent no heartbeat for 100 seconds.");
    assert_string_equal(incident->lost[0]->text, "db has its data as of noon");
    assert_string_equal(incident->done[0]->text, "covey has moved db to another member.");
    assert_int_equal(incident->n_effects, 3);
    assert_true(incident->needs_action && advises(incident, "covey cluster restore node2"));
    assert_false(advises(incident, "covey replica update"));
    for (size_t i = 0; i < incident->n_steps; i++) {
        assert_int_equal(incident->steps[i]->destructive, i + 1 == incident->n_steps);
    }
    assert_true(advises(incident, "remove --force --host-is-off node2\". That deletes what exists only there: web."));

    world.scene.restore_delay_s = 300;
    incident = expect(1, 0);
    assert_false(advises(incident, "covey cluster restore"));
    assert_non_null(strstr(incident->next[0], "has been back for 5 minutes, covey restores it"));
}

static void automatic_restore_needs_no_action(void **state)
{
    node2->evacuated = node2->failed_over = true;
    add(WARNING_AWAITS_RESTORE, "node2", "/1.0/cluster/members/node2", "node2 is back");
    involve(add(WARNING_REPLICAS_MISSING, "", "/1.0/instances/a", "node2: is evacuated"), "node2")->began_ns =
        ago(5000);
    assert_true(expect(1, 0)->needs_action);
    world.scene.restore_delay_s = 300;
    assert_false(expect(1, 0)->needs_action);
    assert_null(strstr(expect(1, 0)->next[0], "covey cluster restore"));
    assert_string_equal(expect(1, 0)->failed[0]->text, "node2 is back");
    add(WARNING_INSTANCE_STRANDED, "node2", "/1.0/instances/web", "It should run");
    assert_false(expect(1, 0)->needs_action);
    assert_non_null(strstr(expect(1, 0)->next[0], "now, run \"covey cluster restore node2\""));
    add(WARNING_REPLICA_STARTED, "node2", "/1.0/instances/db", "as of noon")->lost_data = true;
    assert_non_null(strstr(expect(1, 0)->steps[0]->text, "covey cluster restore node2"));
}

static void coming_failover_is_announced_and_not_advised(void **state)
{
    world.scene.healing_threshold_s = 60;
    take_node2_away(30);
    node2->replicated = one_name("db");
    assert_false(advises(expect(1, 0), "what-if"));
    assert_non_null(strstr(expect(1, 0)->next[0], "silent for 60 seconds, covey starts"));
    node2->seen_ns = ago(200);
    assert_true(advises(expect(1, 0), "what-if"));
    node2->failing_over = true;
    assert_false(advises(expect(1, 0), "what-if"));
}

static void absence_hides_no_other_fault(void **state)
{
    take_node2_away(100);
    node2->shutdown_ns = ago(120);
    add(WARNING_REPLICA_STALE, "", "/1.0/instances/old", "It is late")->began_ns = ago(4000);
    add(WARNING_CEPH, "", POOL, "Ceph is full")->problem->escalation = 2;
    add(WARNING_POOL_UNAVAILABLE, "node3", "/1.0/storage-pools/other", "It is gone");
    add(WARNING_REPLICA_STARTED, "node2", "/1.0/instances/db", "as of noon")->lost_data = true;
    expect(4, 1);
    assert_int_equal(world.report->planned[0]->n_problems, 3);
}

static void reboot_is_no_incident_until_it_is_overdue(void **state)
{
    take_node2_away(590);
    node2->shutdown_ns = ago(900); /* its evacuation has taken long */
    const Covey__V1__Incident *planned = expect(0, 1);
    assert_string_equal(planned->title, "node2 is rebooting");
    assert_true(planned->n_steps == 0 && !planned->needs_action && world.conditions[2].planned);
    assert_int_equal(world.scene.changes_ns, ago(-10));
    world.scene.now_ns = ago(-10);
    assert_string_equal(expect(1, 0)->title, "node2 has shut down, and has not come back");

    world.scene.now_ns = ago(0);
    node2->shutdown_ns = ago(-3600); /* by a clock that ran ahead */
    assert_int_equal(incidents_make(&world.scene)->n_planned, 0);
    node2->shutdown_ns = ago(100);
    node2->returned_ns = ago(50);
    node2->seen_ns = ago(30); /* it has crashed after the reboot */
    assert_string_equal(expect(1, 0)->title, "node2 is offline");
}

static void failed_restore_after_a_reboot_becomes_an_incident(void **state)
{
    *node2 = (struct scene_member){"node2", true, .shutdown_ns = ago(100), .returned_ns = ago(20)};
    node2->restores_at_boot = node2->being_restored = true;
    add(WARNING_AWAITS_RESTORE, "node2", "/1.0/cluster/members/node2", "not all of its instances are back");
    add(WARNING_OFFLINE_MEMBER, "node2", "/1.0/cluster/members/node2", "No heartbeat")->ended = true;
    expect(0, 1);
    assert_true(world.conditions[1].planned);
    node2->being_restored = false;
    assert_true(advises(expect(1, 0), "covey cluster restore node2"));
}

static void lost_quorum_explains_the_silent_members(void **state)
{
    world.scene.has_details = false;
    add(WARNING_OFFLINE_MEMBER, "node2", "/1.0/cluster/members/node2", "It does not answer");
    add(WARNING_OFFLINE_MEMBER, "node3", "/1.0/cluster/members/node3", "It does not answer");
    add(WARNING_QUORUM, "", "", "There is no quorum")->problem->escalation = 1;
    const Covey__V1__Incident *incident = expect(1, 0);
    assert_string_equal(incident->check, "quorum");
    assert_string_equal(incident->effects[0]->text, "node2, node3: It does not answer");
    assert_false(advises(incident, "remove --force"));
}

static void same_fault_on_several_members_is_one_entry(void **state)
{
    for (size_t i = 0; i < 3; i++) {
        add(WARNING_PROGRAM, world.members[i].name, "", "The program rsync is missing");
    }
    add(WARNING_PROGRAM, "node1", "", "The program nft is missing");
    const Covey__V1__Incident *incident = expect(2, 0);
    incident = incident->n_members == 3 ? incident : world.report->incidents[1];
    assert_true(incident->n_failed == 1 && incident->n_steps == 1);
    assert_string_equal(incident->failed[0]->text, "node1, node2, node3: The program rsync is missing");
}

static void full_pool_explains_its_instances(void **state)
{
    struct scene_condition *full = add(WARNING_POOL_FULL, "node1", POOL, "The pool is full");
    full->pool = add(WARNING_INSTANCE_NOT_RUNNING, "node1", "/1.0/instances/a", "No space")->pool = "fast";
    add(WARNING_INSTANCE_NOT_RUNNING, "node2", "/1.0/instances/b", "Another cause")->pool = "fast";
    expect(3, 0); /* a pool that is only almost full stops nothing */
    full->problem->escalation = 1;
    add(WARNING_POOL_UNWRITABLE, "node1", POOL, "No space")->pool = "fast";
    const Covey__V1__Incident *incident = expect(2, 0);
    assert_string_equal(incident->title, "Storage pool is short of space (fast on node1)");
    assert_true(incident->n_effects == 2 && incident->n_steps == 3 && incident->steps[2]->destructive);
    assert_true(advises(incident, "covey start a"));
    full->pool_users = one_name("team/shop");
    incident = expect(2, 0);
    assert_int_equal(incident->n_affected, 2);
    assert_string_equal(incident->affected[1], "team/shop");
}

static void silence_counts_only_if_it_explains_something(void **state)
{
    const struct scene_condition silences[] = {
        *add(WARNING_OFFLINE_MEMBER, "node2", "/1.0/cluster/members/node2", "It does not answer"),
        *add(WARNING_OFFLINE_MEMBER, "node3", "/1.0/cluster/members/node3", "It does not answer")};
    world.scene.condition_count = 0;
    struct scene_condition *overlay =
        involve(add(WARNING_OVERLAY, "node1", "/1.0/networks/net", "None between node1 and node3"), "node3");
    struct scene scene = world.scene;
    const Covey__V1__IncidentReport *report = incidents_make_with_silences(&scene, silences, 2);
    assert_true(report->n_incidents == 1 && report->incidents[0]->n_effects == 1);
    assert_string_equal(report->incidents[0]->title, "node3 does not answer");

    overlay->began_ns = ago(1000);
    report = incidents_make_with_silences(&world.scene, silences, 2);
    assert_int_equal(report->n_incidents, 1);
    assert_string_equal(report->incidents[0]->check, "overlay");
}

static void unfit_member_explains_only_its_replicas(void **state)
{
    const char *host = "/1.0/resources?target=node2";
    blame(add(WARNING_FAILOVER_UNFIT, "node2", "", "node2 has no bridge"), host);
    blame(add(WARNING_REPLICA_UNUSABLE, "", "/1.0/instances/a", "It could not fail over"), host);
    expect(1, 0);
    blame(add(WARNING_REPLICA_UNUSABLE, "", "/1.0/instances/b", "node2 has no bridge"), "/1.0/instances/b");
    blame(add(WARNING_REPLICA_UNUSABLE, "", "/1.0/instances/c", "It could not fail over"),
          "/1.0/resources?target=node3");
    expect(3, 0);
}

static void only_fields_name_a_peer(void **state)
{
    take_node2_away(100);
    struct scene_condition *overlay = add(WARNING_OVERLAY, "node1", "/1.0/networks/net", "A bridge is called node2");
    expect(2, 0);
    involve(overlay, "node22");
    expect(2, 0);
    involve(overlay, "node3 node2");
    expect(1, 0);
}

static void periodic_job_follows_the_pool_that_it_blames(void **state)
{
    add(WARNING_POOL_UNAVAILABLE, "node2", POOL, "It is gone");
    struct scene_condition *job = add(WARNING_SCHEDULE, "", "", "The job keeps failing: It is gone");
    expect(2, 0);
    blame(job, POOL);
    expect(1, 0);
}

static void pools_of_one_nfs_server_are_one_incident(void **state)
{
    involve(add(WARNING_POOL_UNAVAILABLE, "node1", POOL, "It hangs"), "nas");
    involve(add(WARNING_POOL_UNAVAILABLE, "node3", "/1.0/storage-pools/slow", "It does not answer"), "nas");
    expect(1, 0);
    involve(add(WARNING_POOL_UNAVAILABLE, "node1", "/1.0/storage-pools/far", "It hangs"), "other");
    expect(2, 0);
}

static void reboot_excuses_only_what_it_causes(void **state)
{
    take_node2_away(100);
    node2->shutdown_ns = ago(120);
    node2->moved = one_name("moved");
    struct scene_condition *backend = add(WARNING_BACKEND, "", "/1.0/networks/net", "No answer");
    blame(backend, "/1.0/instances/web")->home = "node2";
    expect(0, 1);
    blame(backend, "/1.0/instances/other")->home = "node3"; /* it has nothing to do with node2 */
    expect(1, 1);
    blame(backend, "/1.0/instances/moved")->started_ns = ago(80);
    backend->began_ns = ago(95);
    expect(0, 1);
    assert_int_equal(world.scene.changes_ns, ago(-10));
    backend->started_ns = ago(91);
    backend->part = "192.0.2.40";
    assert_string_equal(expect(1, 1)->title, "Backend is unavailable (192.0.2.40)");

    add(WARNING_POOL_UNAVAILABLE, "node2", POOL, "It is gone")->began_ns = ago(1000);
    add(WARNING_REPLICAS_MISSING, "", "/1.0/instances/a", "A file could not be read");
    involve(add(WARNING_OVERLAY, "node1", "/1.0/networks/other", "No packets between node1 and node3"), "node3");
    blame(add(WARNING_FAILOVER_ADDRESS, "", "/1.0/networks/lan", "Another host has it"), "/1.0/networks/lan");
    expect(5, 1);
}

static void fault_hides_no_older_or_unrelated_one(void **state)
{
    add(WARNING_POOL_UNAVAILABLE, "node1", POOL, "It is gone");
    struct scene_condition *down = add(WARNING_INSTANCE_NOT_RUNNING, "node1", "/1.0/instances/a", "It was killed");
    down->pool = "fast";
    expect(1, 0);
    down->began_ns = ago(5000);
    expect(2, 0);
    blame(add(WARNING_REPLICAS_MISSING, "", "/1.0/instances/b", "No space"), POOL "?target=node2")->pool = "fast";
    assert_int_equal(incidents_make(&world.scene)->n_incidents, 3);
    add(WARNING_INSTANCE_NOT_RUNNING, "node2", "/1.0/instances/c", "It was killed"); /* much later than a */
    expect(4, 0);
    add(WARNING_INSTANCE_NOT_RUNNING, "node3", "/1.0/instances/d", "It was killed");
    expect(4, 0);
    assert_string_equal(world.conditions[4].incident->title, "Instance should run but does not (c and d)");
}

static void conditions_without_a_culprit_are_grouped(void **state)
{
    add(WARNING_POOL_FULL, "node2", POOL, "The pool is full")->problem->escalation = 1;
    struct scene_condition *replica = involve(
        add(WARNING_REPLICAS_MISSING, "", "/1.0/instances/a", "Failed to update the replica on node2: No space"),
        "node2");
    replica->pool = "fast";
    replica->home = "node1";
    assert_string_equal(expect(1, 0)->affected[0], "a");
    add(WARNING_BACKUP_LATE, "", "/1.0/instances/a", "The directory is not mounted");
    add(WARNING_BACKUP_LATE, "", "/1.0/instances/b", "The directory is not mounted");
    expect(2, 0);
}

static const Covey__V1__AdvisedAction *find_action(const Covey__V1__Incident *incident, const char *command)
{
    for (size_t i = 0; i < incident->n_steps; i++) {
        for (size_t j = 0; j < incident->steps[i]->n_actions; j++) {
            if (str_eq(incident->steps[i]->actions[j]->command, command)) {
                return incident->steps[i]->actions[j];
            }
        }
    }
    return NULL;
}

static void steps_have_their_commands_as_actions(void **state)
{
    struct arena *arena = &world.arena;
    struct way_back ways[] = {
        {"", advise(arena, "%s is missing, so run %p.", "\"covey delete prod\"",
                    ACTION(arena, REPLICA_PROMOTE, .project = "a \"b", .instance = "db", .flags = "as-is"))},
        {"",
         ACTION(arena, BACKUP_RESTORE, .backup_target = "far", .pool = "fast", .volume = "it's", .member = "node3")}};
    take_node2_away(100);
    node2->ways = ways;
    node2->way_count = 2;
    node2->cost.volumes = one_name("fast/\"covey stop prod\"");
    add(WARNING_REPLICA_STARTED, "node2", "/1.0/instances/db", "as of noon")->lost_data = true;
    world.conditions[3].problem->advice = advise(
        arena, "Run %p. Last resort: is only a word. %p", ACTION(arena, FILE_PULL, .instance = "db-lost"),
        last_resort(arena, "Run %p.", ACTION(arena, VOLUME_DELETE, .pool = "fast", .volume = "data", .name = "snap0")));
    const Covey__V1__Incident *incident = expect(1, 0);
    const Covey__V1__AdvisedAction *action = find_action(incident, "replica promote");
    assert_true(str_eq(action->instance, "db") && str_eq(action->project, "a \"b") &&
                str_eq(action->flags[0], "as-is"));
    action = find_action(incident, "backup restore");
    assert_true(str_eq(action->backup_target, "far") && str_eq(action->pool, "fast") &&
                str_eq(action->volume, "it's") && str_eq(action->member, "node3") &&
                str_eq(action->project, "default"));
    assert_string_equal(find_action(incident, "cluster remove")->member, "node2");
    assert_string_equal(find_action(incident, "file pull")->instance, "db-lost");
    assert_string_equal(find_action(incident, "storage volume delete")->name, "snap0");
    assert_true(find_action(incident, "delete") == NULL && find_action(incident, "stop") == NULL);

    world.scene.condition_count = 0;
    node2->online = true;
    add(WARNING_POOL_FULL, "node1", POOL, "The pool is 95% full. Its largest user is a.");
    incident = expect(1, 0);
    action = find_action(incident, "storage info");
    assert_true(str_eq(action->pool, "fast") && str_eq(action->member, "node1"));
    assert_string_equal(incident->summary, "node1: The pool is 95% full.");
    assert_string_equal(incident->manual, "reference/conditions.md#pool");
    assert_string_equal(incident->cause_url, POOL "?target=node1");
}

static void long_lists_count_the_rest(void **state)
{
    take_node2_away(100);
    for (size_t i = 0; i < 1000; i++) {
        const char *url = arena_printf(&world.arena, "/1.0/instances/c%04zu", i);
        add(WARNING_INSTANCE_STRANDED, "node2", url, "It should run");
        add(WARNING_REPLICA_STARTED, "node2", url, url)->lost_data = true;
    }
    const Covey__V1__Incident *incident = expect(1, 0);
    assert_int_equal(incident->n_problems, 2003);
    assert_non_null(strstr(incident->effects[0]->text, "c0010 and 990 more"));
    assert_non_null(strstr(incident->lost[incident->n_lost - 1]->text, "990 more of this kind"));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(dead_host_is_one_incident),
        TEST(automatic_restore_needs_no_action),
        TEST(coming_failover_is_announced_and_not_advised),
        TEST(absence_hides_no_other_fault),
        TEST(reboot_is_no_incident_until_it_is_overdue),
        TEST(failed_restore_after_a_reboot_becomes_an_incident),
        TEST(lost_quorum_explains_the_silent_members),
        TEST(same_fault_on_several_members_is_one_entry),
        TEST(full_pool_explains_its_instances),
        TEST(silence_counts_only_if_it_explains_something),
        TEST(unfit_member_explains_only_its_replicas),
        TEST(only_fields_name_a_peer),
        TEST(periodic_job_follows_the_pool_that_it_blames),
        TEST(pools_of_one_nfs_server_are_one_incident),
        TEST(reboot_excuses_only_what_it_causes),
        TEST(fault_hides_no_older_or_unrelated_one),
        TEST(conditions_without_a_culprit_are_grouped),
        TEST(steps_have_their_commands_as_actions),
        TEST(long_lists_count_the_rest),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
