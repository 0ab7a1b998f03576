/* Faults from their beginning to their end, through the grouping and the plan of alerts, in simulated time. */
#include "server/ha/alerts/plan.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "proto/core/time_units.h"
#include <cmocka.h>
#include <stdcountof.h>

enum { CONDITIONS_MAX = 128, MESSAGES_MAX = 16, START_S = 1000000, STEP_S = 5, MANY = 20 };
#define MINUTE INT64_C(60)
#define NODE2 "/1.0/cluster/members/node2"
#define POOL "/1.0/storage-pools/fast"
#define NETWORK "/1.0/networks/net"

static struct world {
    struct arena arena;
    struct scene_member members[3];
    struct scene_condition conditions[CONDITIONS_MAX];
    int64_t counts[CONDITIONS_MAX];
    size_t count;
    struct alert_record records[CONDITIONS_MAX];
    struct alert_input input;
    Covey__V1__AlertMessage *messages[MESSAGES_MAX];
    size_t message_count;
    int64_t restore_delay_s;
    bool last_subject_holds;
    size_t most_incidents;               /* at one time */
    const Covey__V1__Incident *incident; /* the first one of the last report that had any */
} world;
static struct scene_member *const node2 = &world.members[1];

static int set_up(void **state)
{
    memset(&world, 0, sizeof world);
    arena_init(&world.arena);
    for (size_t i = 0; i < 3; i++) {
        world.members[i] = (struct scene_member){arena_printf(&world.arena, "node%zu", i + 1), true};
    }
    world.input =
        (struct alert_input){.records = world.records, .created_ns = START_S * NS_PER_S, .now_ns = START_S * NS_PER_S};
    return 0;
}

static int tear_down(void **state)
{
    arena_clear(&world.arena);
    return 0;
}

static void start_over(void)
{
    tear_down(NULL);
    set_up(NULL);
}

static void begin_again(struct scene_condition *condition)
{
    condition->ended = false;
    condition->ended_ns = 0;
    condition->began_ns = world.input.now_ns;
    world.counts[condition - world.conditions]++;
}

/* Instances are in the pool fast and the network net, and on the condition's member or else on node1. */
static struct scene_condition *begin(enum warning_kind kind, const char *location, const char *url, const char *culprit)
{
    Covey__V1__Problem *problem = arena_alloc(&world.arena, sizeof *problem);
    const char *cause =
        arena_printf(&world.arena, "Something is wrong with %s", condition_object_name(url, &world.arena));
    covey__v1__problem__init(problem);
    problem->check = (char *)condition_kind(kind)->check;
    problem->severity =
        (char *)warning_severity_name(kind == WARNING_OFFLINE_MEMBER ? WARNING_HIGH : condition_kind(kind)->severity);
    problem->location = (char *)location;
    problem->entity_url = (char *)url;
    problem->cause_url = (char *)culprit;
    problem->description = (char *)condition_describe(kind, url, cause, &world.arena);
    problem->advice = condition_default_advice(kind, url, location, "UUID", &world.arena);
    problem->fix = advice_text(problem->advice, &world.arena);
    assert_true(world.count < CONDITIONS_MAX);
    struct scene_condition *condition = &world.conditions[world.count++];
    *condition = (struct scene_condition){.problem = problem};
    if (str_prefix(url, "/1.0/instances/")) {
        condition->home = str_empty(location) ? "node1" : location;
        condition->pool = "fast";
        condition->networks = "other net";
    }
    begin_again(condition);
    return condition;
}

static const char *instance(size_t number)
{
    return arena_printf(&world.arena, "/1.0/instances/%c-%s", (char)('a' + number % MANY),
                        number < MANY ? "app" : "db");
}

static void escalate(struct scene_condition *condition)
{
    condition->problem->escalation++;
    condition->problem->severity = "high";
}

/* The kind 0 selects all. */
static void end(enum warning_kind kind)
{
    for (struct scene_condition *one = world.conditions; one < world.conditions + world.count; one++) {
        if (!one->ended && (kind == 0 || str_eq(one->problem->check, condition_kind(kind)->check))) {
            one->ended = true;
            one->ended_ns = world.input.now_ns;
        }
    }
}

static struct alert_condition describe(const struct scene_condition *grouped, size_t number)
{
    const Covey__V1__Problem *problem = grouped->problem;
    Covey__V1__Warning *warning = arena_alloc(&world.arena, sizeof *warning);
    covey__v1__warning__init(warning);
    warning->check = problem->check;
    warning->type = (char *)condition_kind(grouped->kind)->name;
    warning->location = problem->location;
    warning->entity_url = problem->entity_url;
    warning->description = problem->description;
    warning->fix = problem->fix;
    warning->count = world.counts[number];
    const struct warning_identity identity = {.key = arena_printf(&world.arena, "%03zu", number),
                                              .kind = grouped->kind,
                                              .severity = warning_severity_of_name(problem->severity),
                                              .changed_ns = grouped->ended ? grouped->ended_ns : grouped->began_ns,
                                              .escalation = problem->escalation};
    return alert_condition_of(grouped, identity, warning, &world.arena);
}

static int compare_records(const void *a, const void *b)
{
    return strcmp(((const struct alert_record *)a)->key, ((const struct alert_record *)b)->key);
}

static void store(const struct alert_plan *plan)
{
    size_t *count = &world.input.record_count;
    for (size_t i = 0; i < plan->change_count; i++) {
        size_t at = 0;
        while (at < *count && !str_eq(world.records[at].key, plan->changes[i].record.key)) {
            at++;
        }
        *count += at == *count;
        world.records[at] = plan->changes[i].deletes ? world.records[--*count] : plan->changes[i].record;
    }
    qsort(world.records, *count, sizeof *world.records, compare_records);
    if (plan->alert_count > 0) {
        Covey__V1__AlertMessage *message = alert_message_make(&(struct alert_origin){"shop", "node1", 1}, plan->alerts,
                                                              plan->alert_count, &world.arena);
        alert_message_add_incidents(message, plan->incidents, plan->incident_count, &world.arena);
        assert_true(world.message_count < MESSAGES_MAX);
        world.messages[world.message_count++] = message;
        world.input.queued_ns = world.input.now_ns;
    }
}

/* Each step starts from the warnings and the records alone, as a new leader does. */
static void pass(int64_t seconds)
{
    for (int64_t passed = 0; passed < seconds; passed += STEP_S) {
        struct alert_condition conditions[CONDITIONS_MAX];
        struct scene scene = {
            .arena = &world.arena,
            .members = world.members,
            .member_count = 3,
            .conditions = arena_memdup(&world.arena, world.conditions, (world.count + 1) * sizeof *world.conditions),
            .condition_count = world.count,
            .clustered = true,
            .has_details = true,
            .now_ns = world.input.now_ns,
            .reboot_timeout_s = 600,
            .restore_delay_s = world.restore_delay_s};
        const Covey__V1__IncidentReport *report = incidents_make(&scene);
        incidents_recall(&scene);
        world.most_incidents = report->n_incidents > world.most_incidents ? report->n_incidents : world.most_incidents;
        world.incident = report->n_incidents > 0 ? report->incidents[0] : world.incident;
        for (size_t i = 0; i < world.count; i++) {
            conditions[i] = describe(&scene.conditions[i], i);
        }
        world.input.conditions = conditions;
        world.input.condition_count = world.count;
        const struct alert_plan plan = alert_plan_make(&world.input, &world.arena);
        store(&plan);
        world.last_subject_holds =
            world.message_count > 0 &&
            alert_subject_holds(world.messages[world.message_count - 1], &world.input, &world.arena);
        world.input.conditions = NULL;
        world.input.now_ns += STEP_S * NS_PER_S;
        world.input.waited_ms = plan.has_news ? world.input.waited_ms + INT64_C(1000) * STEP_S : 0;
    }
}

/* `labels` has the first letter of each message's label: High, Moderate, Low, Ended, or Began and ended. */
static void expect_messages(const char *labels, const char *subject)
{
    char sent[MESSAGES_MAX + 1] = "";
    for (size_t i = 0; i < world.message_count; i++) {
        sent[i] = world.messages[i]->subject[strlen("[shop] ")];
        if (subject != NULL) {
            assert_string_equal(strstr(world.messages[i]->subject, ": ") + strlen(": "), subject);
        }
    }
    assert_string_equal(sent, labels);
}

static void take_node2_away(void)
{
    node2->online = false;
    node2->seen_ns = world.input.now_ns;
}

/* ---- each cause with one and with many instances ---- */

static void host_is_off(size_t instances)
{
    take_node2_away();
    begin(WARNING_OVERLAY, "node1", NETWORK, "")->problem->peers = "node2";
    pass(10);
    end(WARNING_OVERLAY);
    begin(WARNING_OFFLINE_MEMBER, "node2", NODE2, "");
    for (size_t i = 0; i < instances; i++) {
        begin(WARNING_INSTANCE_STRANDED, "node2", instance(i), "");
        begin(WARNING_BACKEND, "", NETWORK, instance(i))->home = "node2";
    }
    pass(MINUTE);
    begin(WARNING_QUORUM, "", "", "");
    for (size_t i = 0; i < instances; i++) {
        begin(WARNING_REPLICAS_MISSING, "", instance(MANY + i), NODE2);
        begin(WARNING_BACKUP_LATE, "", instance(i), "")->home = "node2";
        pass(20);
    }
    assert_int_equal(world.most_incidents, 1);
    node2->online = true;
    end(WARNING_OFFLINE_MEMBER);
    pass(20);
    end(WARNING_INSTANCE_STRANDED);
    end(WARNING_QUORUM);
    pass(40);
    end(0);
    pass(20 * MINUTE);
    expect_messages("HE", "node2 is offline");
}

static void pool_fills(size_t instances)
{
    struct scene_condition *pool = begin(WARNING_POOL_FULL, "node2", POOL, "");
    pass(MINUTE);
    escalate(pool);
    begin(WARNING_POOL_UNWRITABLE, "node2", POOL, "");
    begin(WARNING_FAILOVER_UNFIT, "node2", POOL, POOL "?target=node2");
    for (size_t i = 0; i < instances; i++) {
        begin(WARNING_INSTANCE_NOT_RUNNING, "node2", instance(i), "");
        begin(WARNING_REPLICAS_MISSING, "", instance(MANY + i), POOL "?target=node2");
        begin(WARNING_SCHEDULE, "node2", instance(i), "");
        pass(MINUTE);
    }
    assert_int_equal(world.most_incidents, 1);
    end(WARNING_POOL_FULL);
    end(WARNING_POOL_UNWRITABLE);
    pass(MINUTE);
    end(0);
    pass(20 * MINUTE);
    expect_messages("MHE", "Storage pool is short of space (fast on node2)");
}

/* For a cause whose effects of one kind appear one by one. `cause` is 0 if only the effects name it. */
static void lose_object(enum warning_kind cause, const char *url, enum warning_kind effect, const char *culprit,
                        size_t instances)
{
    if (cause != 0) {
        begin(cause, "node1", url, "");
    }
    for (size_t i = 0; i < instances; i++) {
        begin(effect, "", instance(i), culprit);
        pass(3 * MINUTE);
    }
    assert_int_equal(world.most_incidents, 1);
    end(0);
    pass(20 * MINUTE);
}

static void each_cause_is_one_incident_under_one_subject(void **state)
{
    static const struct {
        enum warning_kind cause, effect;
        const char *url, *culprit, *labels, *subject;
    } faults[] = {
        {WARNING_POOL_UNAVAILABLE, WARNING_AUTOSTART, POOL, "", "HE", "Storage pool unavailable (fast on node1)"},
        {WARNING_POOL_DAMAGED, WARNING_REPLICA_STALE, POOL, "", "HE", "Storage pool has lost data (fast on node1)"},
        {WARNING_NETWORK_UNAVAILABLE, WARNING_DEVICE, NETWORK, "", "HE", "Network unavailable (net on node1)"},
        {WARNING_LAN, WARNING_REPLICA_UNUSABLE, NETWORK, NETWORK "?target=node1", "HE",
         "Member is not on the LAN (net on node1)"},
        {0, WARNING_BACKUP_LATE, "", "/1.0/backup-targets/far", "HE", "Backup target does not work (far)"},
        {0, WARNING_REPLICAS_IMPOSSIBLE, "", "/1.0/cluster", "ME", "The cluster has too few members"},
    };
    for (size_t instances = 1; instances <= MANY; instances += MANY - 1) {
        start_over();
        host_is_off(instances);
        start_over();
        pool_fills(instances);
        for (size_t i = 0; i < countof(faults); i++) {
            start_over();
            lose_object(faults[i].cause, faults[i].url, faults[i].effect, faults[i].culprit, instances);
            expect_messages(faults[i].labels, faults[i].subject);
        }
    }
}

/* Whatever its kind, the same fault of many instances is one incident, and one message at each end. */
static void each_kind_is_one_incident_under_one_subject(void **state)
{
    for (enum warning_kind kind = 1; kind < WARNING_KIND_END; kind++) {
        for (size_t instances = 1; instances <= MANY && condition_kind(kind) != NULL; instances += MANY - 1) {
            start_over();
            for (size_t i = 0; i < instances; i++) {
                begin(kind, "node2", instance(i), "");
            }
            pass(MINUTE);
            const char *title = world.incident->title;
            assert_int_equal(world.most_incidents, 1);
            assert_true(strstr(title, "a-app") != NULL || str_prefix(title, "node2 "));
            assert_false(str_empty(world.incident->summary));
            assert_string_equal(strchr(world.incident->manual, '#') + 1, condition_kind(kind)->check);
            world.conditions[0].ended = true; /* the first one is repaired before the others */
            world.conditions[0].ended_ns = world.input.now_ns;
            pass(2 * MINUTE);
            end(0);
            pass(3 * MINUTE);
            assert_int_equal(world.message_count, 2);
            expect_messages(arena_printf(&world.arena, "%cE", world.messages[0]->subject[strlen("[shop] ")]), title);
        }
    }
}

/* ---- what must not stay silent ---- */

static void effect_that_outlasts_its_cause_is_sent(void **state)
{
    begin(WARNING_POOL_UNAVAILABLE, "node1", POOL, "");
    begin(WARNING_INSTANCE_NOT_RUNNING, "node1", instance(0), "");
    pass(MINUTE);
    end(WARNING_POOL_UNAVAILABLE);
    pass(5 * MINUTE);
    expect_messages("HHE", NULL);
    assert_string_equal(world.messages[1]->subject, "[shop] High: Instance should run but does not (a-app on node1)");
    end(0);
    pass(5 * MINUTE);
    assert_string_equal(world.messages[3]->subject, "[shop] Ended: Instance should run but does not (a-app on node1)");
}

static void replacement_of_a_dead_disk_is_not_worse(void **state)
{
    begin(WARNING_POOL_UNWRITABLE, "node1", POOL, "");
    begin(WARNING_DISK_FAULT, "node1", POOL, "");
    pass(MINUTE);
    begin(WARNING_POOL_UNAVAILABLE, "node1", POOL, "");
    pass(STEP_S);
    end(WARNING_POOL_UNWRITABLE);
    pass(5 * MINUTE);
    end(0);
    pass(10 * MINUTE);
    expect_messages("HE", NULL);
}

static void incidents_at_the_same_time_keep_their_subjects(void **state)
{
    begin(WARNING_POOL_UNAVAILABLE, "node1", POOL, "");
    pass(MINUTE);
    end(WARNING_POOL_UNAVAILABLE);
    pass(MINUTE + STEP_S);
    take_node2_away();
    begin(WARNING_OFFLINE_MEMBER, "node2", NODE2, "");
    pass(5 * MINUTE);
    expect_messages("HHE", NULL);
    assert_string_equal(world.messages[1]->subject, "[shop] High: node2 is offline");
    assert_string_equal(world.messages[2]->subject + strlen("[shop] Ended"),
                        world.messages[0]->subject + strlen("[shop] High"));
}

static void many_incidents_at_once_share_a_message(void **state)
{
    for (size_t i = 0; i <= ALERT_SEPARATE_MAX; i++) {
        begin(WARNING_POOL_UNAVAILABLE, "node1", arena_printf(&world.arena, POOL "%zu", i), "");
    }
    pass(5 * MINUTE);
    expect_messages("H", NULL);
    assert_non_null(strstr(world.messages[0]->subject, ", and 4 more"));
}

static void lost_data_and_a_second_failure_are_sent(void **state)
{
    take_node2_away();
    struct scene_condition *offline = begin(WARNING_OFFLINE_MEMBER, "node2", NODE2, "");
    pass(5 * MINUTE);
    begin(WARNING_REPLICA_STARTED, "node2", instance(0), "")->lost_data = true;
    pass(MINUTE);
    node2->online = true;
    end(WARNING_OFFLINE_MEMBER);
    pass(30 * MINUTE); /* nobody acknowledges the failover */
    expect_messages("HH", "node2 is offline");
    take_node2_away();
    begin_again(offline);
    pass(MINUTE);
    node2->online = true;
    end(0);
    pass(10 * MINUTE);
    expect_messages("HHHE", "node2 is offline");
}

static void fail_over_and_return(void)
{
    take_node2_away();
    begin(WARNING_OFFLINE_MEMBER, "node2", NODE2, "");
    begin(WARNING_INSTANCE_STRANDED, "node2", instance(0), "");
    pass(5 * MINUTE);
    node2->evacuated = node2->failed_over = true;
    begin(WARNING_REPLICA_STARTED, "node2", instance(1), "");
    pass(5 * MINUTE);
    assert_true(world.last_subject_holds);
    node2->online = true;
    end(WARNING_OFFLINE_MEMBER);
    begin(WARNING_AWAITS_RESTORE, "node2", NODE2, "");
    pass(STEP_S);
    assert_false(world.last_subject_holds);
    pass(4 * MINUTE);
}

static void return_is_sent_only_if_it_needs_a_person(void **state)
{
    world.restore_delay_s = 300;
    fail_over_and_return();
    expect_messages("H", "node2 is offline");

    start_over();
    fail_over_and_return();
    expect_messages("HH", NULL);
    assert_string_equal(world.messages[1]->subject, "[shop] High: node2 is back, and has not been restored");
    for (size_t i = 0; i < world.messages[1]->n_alerts; i++) {
        assert_string_equal(world.messages[1]->alerts[i]->note, "");
    }
    end(0);
    pass(5 * MINUTE);
    assert_string_equal(world.messages[2]->subject, "[shop] Ended: node2 is offline");
    assert_true(world.last_subject_holds);
}

/* The checks learn of each change of the member's state a moment later. Returns when the restore has just ended. */
static void maintain_node2(void)
{
    node2->evacuated = node2->being_evacuated = true;
    node2->left_ns = node2->transferred_ns = world.input.now_ns;
    begin(WARNING_REPLICAS_MISSING, "", instance(MANY), NODE2);
    begin(WARNING_BACKEND, "", NETWORK, instance(0))->home = "node2";
    pass(20 * MINUTE);
    end(WARNING_BACKEND);
    node2->being_evacuated = false;
    node2->transferred_ns = world.input.now_ns;
    pass(STEP_S);
    begin(WARNING_AWAITS_RESTORE, "node2", NODE2, "");
    begin(WARNING_INSTANCE_STRANDED, "node2", instance(1), "");
    pass(5 * MINUTE);
    node2->evacuated = false;
    node2->being_restored = true;
    node2->transferred_ns = world.input.now_ns;
    pass(STEP_S);
    end(WARNING_AWAITS_RESTORE);
    end(WARNING_INSTANCE_STRANDED);
    pass(20 * MINUTE);
    node2->being_restored = false;
    node2->transferred_ns = world.input.now_ns;
}

static void maintenance_is_sent_only_if_it_goes_wrong(void **state)
{
    maintain_node2();
    pass(MINUTE);
    end(0);
    pass(20 * MINUTE);
    expect_messages("", NULL);

    start_over();
    maintain_node2();
    pass(5 * MINUTE); /* the replica stays missing */
    assert_int_equal(world.message_count, 1);

    start_over();
    node2->evacuated = true;
    node2->left_ns = node2->transferred_ns = world.input.now_ns;
    begin(WARNING_AWAITS_RESTORE, "node2", NODE2, "");
    pass(11 * MINUTE);
    expect_messages("M", "node2 is evacuated");
}

static void acknowledged_incident_is_silent_and_keeps_its_loss(void **state)
{
    world.restore_delay_s = 300;
    take_node2_away();
    node2->evacuated = node2->failed_over = true;
    struct scene_condition *offline = begin(WARNING_OFFLINE_MEMBER, "node2", NODE2, "");
    struct scene_condition *failover = begin(WARNING_REPLICA_STARTED, "node2", instance(0), "");
    end(WARNING_REPLICA_STARTED);
    offline->acknowledged = failover->acknowledged = failover->closed = failover->lost_data = true;
    begin(WARNING_QUORUM, "", "", "");
    pass(5 * MINUTE);
    assert_true(world.incident->acknowledged && !world.incident->closed && world.incident->n_lost == 1);

    node2->online = true;
    offline->acknowledged = false;
    end(0);
    begin(WARNING_AWAITS_RESTORE, "node2", NODE2, "");
    pass(4 * MINUTE);
    assert_true(world.incident->acknowledged);
    node2->evacuated = node2->failed_over = false;
    end(0);
    pass(20 * MINUTE);
    assert_true(world.incident->acknowledged && world.incident->closed && world.incident->n_lost == 1);
    expect_messages("", NULL);

    begin(WARNING_REPLICAS_MISSING, "", instance(1), NODE2); /* an old failover silences nothing new */
    pass(MINUTE);
    assert_false(world.incident->acknowledged);
    assert_int_equal(world.message_count, 1);
}

static void return_after_failover_raises_no_quorum_alert(void **state)
{
    take_node2_away();
    begin(WARNING_OFFLINE_MEMBER, "node2", NODE2, "");
    pass(MINUTE);
    node2->evacuated = node2->failed_over = true;
    begin(WARNING_REPLICA_STARTED, "node2", instance(0), "")->lost_data = true;
    begin(WARNING_QUORUM, "", "", "");
    pass(10 * MINUTE);
    const size_t before = world.message_count;
    node2->online = true;
    end(WARNING_OFFLINE_MEMBER);
    begin(WARNING_AWAITS_RESTORE, "node2", NODE2, "");
    pass(MINUTE);
    end(WARNING_QUORUM);
    pass(MINUTE);
    end(0);
    pass(20 * MINUTE);
    assert_true(world.message_count > before);
    for (size_t i = before; i < world.message_count; i++) {
        assert_null(strstr(world.messages[i]->subject, "quorum"));
    }
}

static void fault_that_moves_with_its_instance_is_not_worse(void **state)
{
    begin(WARNING_CRASH_CONSISTENT, "node1", instance(0), "");
    pass(5 * MINUTE);
    end(0);
    begin(WARNING_CRASH_CONSISTENT, "node3", instance(0), "");
    pass(20 * MINUTE);
    assert_int_equal(world.message_count, 1);
    end(0);
    pass(5 * MINUTE);
    assert_int_equal(world.message_count, 2);
}

static void short_outage_is_one_entry(void **state)
{
    begin(WARNING_OFFLINE_MEMBER, "node2", NODE2, "");
    for (size_t i = 0; i < MANY; i++) {
        begin(WARNING_INSTANCE_STRANDED, "node2", instance(i), "");
    }
    pass(10);
    end(0);
    pass(10 * MINUTE);
    expect_messages("B", "node2 does not answer");
    const char *text =
        alert_render(world.messages[0], &(struct receiver){.type = RECEIVER_NTFY}, "", "", &world.arena).body;
    assert_null(strstr(text, "-app"));
}

static void incident_that_version_0_4_has_sent_ends_once(void **state)
{
    take_node2_away();
    begin(WARNING_INSTANCE_STRANDED, "node2", instance(0), "");
    begin(WARNING_OFFLINE_MEMBER, "node2", NODE2, "");
    pass(MINUTE);
    for (size_t i = 0; i < world.input.record_count; i++) {
        Covey__V1__Alert *stored = (Covey__V1__Alert *)world.records[i].open;
        stored->subject = stored->former_incident = "";
        stored->effect = false;
    }
    world.message_count = 0;
    pass(MINUTE);
    node2->online = true;
    end(0);
    pass(10 * MINUTE);
    expect_messages("E", "Offline cluster member (node2)");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(each_cause_is_one_incident_under_one_subject),
        TEST(each_kind_is_one_incident_under_one_subject),
        TEST(effect_that_outlasts_its_cause_is_sent),
        TEST(replacement_of_a_dead_disk_is_not_worse),
        TEST(incidents_at_the_same_time_keep_their_subjects),
        TEST(many_incidents_at_once_share_a_message),
        TEST(lost_data_and_a_second_failure_are_sent),
        TEST(return_is_sent_only_if_it_needs_a_person),
        TEST(maintenance_is_sent_only_if_it_goes_wrong),
        TEST(acknowledged_incident_is_silent_and_keeps_its_loss),
        TEST(return_after_failover_raises_no_quorum_alert),
        TEST(fault_that_moves_with_its_instance_is_not_worse),
        TEST(short_outage_is_one_entry),
        TEST(incident_that_version_0_4_has_sent_ends_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
