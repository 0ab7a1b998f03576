/* What is news and when it is sent, in simulated time; and the limits of the rendered messages. */
#include "server/ha/alerts/plan.h"

#include <jansson.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "proto/core/time_units.h"
#include <cmocka.h>
#include <stdcountof.h>

enum { CONDITIONS_MAX = 3000, START_S = 1000000 };
#define MINUTE INT64_C(60)
#define HOUR INT64_C(3600)

static struct world {
    struct arena arena;
    struct alert_condition conditions[CONDITIONS_MAX];
    struct alert_record records[CONDITIONS_MAX];
    struct alert_input input;
    int occurrences, messages, writes;
    struct alert_plan last; /* with a message */
} world;

static int set_up(void **state)
{
    memset(&world, 0, sizeof world);
    arena_init(&world.arena);
    world.input = (struct alert_input){.conditions = world.conditions,
                                       .records = world.records,
                                       .created_ns = START_S * NS_PER_S,
                                       .now_ns = START_S * NS_PER_S};
    return 0;
}

static int tear_down(void **state)
{
    arena_clear(&world.arena);
    return 0;
}

/* Conditions must be added in the order of their numbers. */
static void set(size_t number, enum warning_kind kind, bool current)
{
    struct alert_condition *condition = &world.conditions[number];
    Covey__V1__Warning *warning = arena_alloc(&world.arena, sizeof *warning);
    covey__v1__warning__init(warning);
    warning->check = (char *)condition_kind(kind)->check;
    warning->type = (char *)condition_kind(kind)->name;
    warning->description = arena_printf(&world.arena, "Instance 語%zu & <more>", number);
    warning->fix = "Repair it.";
    condition->warning = warning;
    condition->identity =
        (struct warning_identity){arena_printf(&world.arena, "%05zu", number),
                                  kind,
                                  kind == WARNING_OFFLINE_MEMBER ? WARNING_HIGH : condition_kind(kind)->severity,
                                  3,
                                  current,
                                  world.input.now_ns};
    if (current || condition->occurrence == NULL) {
        condition->occurrence = arena_printf(&world.arena, "%d", ++world.occurrences);
    }
    world.input.condition_count = number < world.input.condition_count ? world.input.condition_count : number + 1;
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
        world.writes++;
    }
    qsort(world.records, *count, sizeof *world.records, compare_records);
}

/* Plans at once, and then only when the last plan asks for it. Returns the number of messages. */
static int pass(int64_t seconds)
{
    const int before = world.messages;
    int64_t due_ms = 0;
    bool waits = world.input.waited_ms > 0;
    for (int64_t now_ms = 0; now_ms < seconds * 1000; now_ms += 1000) {
        if (now_ms >= due_ms) {
            const struct alert_plan plan = alert_plan_make(&world.input, &world.arena);
            store(&plan);
            if (plan.alert_count > 0) {
                world.messages++;
                world.last = plan;
                world.input.queued_ns = world.input.now_ns;
            }
            waits = plan.has_news;
            due_ms = plan.next_ms == INT64_MAX ? INT64_MAX : now_ms + plan.next_ms;
        }
        world.input.now_ns += NS_PER_S;
        world.input.waited_ms = waits ? world.input.waited_ms + 1000 : 0;
    }
    return world.messages - before;
}

static void expect_one(int64_t seconds, const char *state, size_t alerts)
{
    assert_int_equal(pass(seconds), 1);
    assert_string_equal(world.last.alerts[0]->state, state);
    assert_int_equal(world.last.alert_count, alerts);
}

static void sends_beginning_and_end_once(void **state)
{
    set(0, WARNING_DEVICE, true);
    assert_int_equal(pass(14), 0);
    expect_one(2, ALERT_BEGAN, 1);
    set(0, WARNING_DEVICE, false); /* as when the daemon restarts */
    assert_int_equal(pass(MINUTE), 0);
    set(0, WARNING_DEVICE, true);
    assert_int_equal(pass(HOUR), 0);
    set(0, WARNING_DEVICE, false);
    assert_int_equal(pass(89), 0);
    expect_one(HOUR, ALERT_ENDED, 1);
    assert_int_equal(world.writes, 2);
}

static void sends_what_passed_unseen_but_not_the_past(void **state)
{
    world.input.created_ns += NS_PER_S;
    set(0, WARNING_DEVICE, false);
    assert_int_equal(pass(MINUTE), 0);
    set(1, WARNING_DEVICE, false);
    expect_one(HOUR, ALERT_PASSED, 1);
}

static void filters_by_severity(void **state)
{
    world.input.severity = WARNING_HIGH;
    set(0, WARNING_AUTOSTART, true);
    set(1, WARNING_AUTOSTART, false);
    assert_int_equal(pass(HOUR), 0);
    world.input.severity = WARNING_MODERATE;
    expect_one(HOUR, ALERT_BEGAN, 1);
}

static void flapping_does_not_flood(void **state)
{
    static const int periods[][2] = {{1, 1}, {2, 20}, {5, 100}, {MINUTE, 5 * MINUTE}, {20, 30 * MINUTE}};
    for (size_t i = 0; i < countof(periods); i++) {
        tear_down(state);
        set_up(state);
        for (int seconds = 0; seconds < 12 * HOUR; seconds += periods[i][0] + periods[i][1]) {
            set(0, WARNING_DEVICE, true);
            pass(periods[i][0]);
            set(0, WARNING_DEVICE, false);
            pass(periods[i][1]);
        }
        assert_in_range(world.messages, 1, 11);
        assert_string_equal(world.last.alerts[0]->state, ALERT_BEGAN);
        expect_one(HOUR, ALERT_ENDED, 1);
    }
}

static void constant_news_delay_a_message_for_two_minutes(void **state)
{
    for (size_t i = 0; i < 25; i++) {
        set(i, WARNING_DEVICE, true);
        assert_int_equal(pass(5), i == 24);
    }
}

static void each_worse_stage_is_sent_once(void **state)
{
    struct warning_identity *identity = &world.conditions[0].identity;
    set(0, WARNING_CEPH, true);
    expect_one(MINUTE, ALERT_BEGAN, 1);
    for (int stage = 1; stage <= 2; stage++) {
        identity->escalation = stage;
        expect_one(MINUTE, ALERT_BEGAN, 1);
        assert_non_null(strstr(world.last.alerts[0]->note, "worse"));
        identity->escalation = 0;
        assert_int_equal(pass(MINUTE), 0);
        identity->escalation = stage;
        assert_int_equal(pass(HOUR), 0);
    }
}

static void planned_absence_is_sent_only_when_overdue(void **state)
{
    set(0, WARNING_OFFLINE_MEMBER, true);
    set(1, WARNING_QUORUM, true);
    world.conditions[0].silenced = world.conditions[1].silenced = true;
    assert_int_equal(pass(5 * MINUTE), 0);
    set(0, WARNING_OFFLINE_MEMBER, false);
    set(1, WARNING_QUORUM, false);
    world.conditions[0].silenced = world.conditions[1].silenced = false;
    assert_int_equal(pass(5 * MINUTE), 0);

    set(0, WARNING_OFFLINE_MEMBER, true);
    world.conditions[0].silenced = true;
    assert_int_equal(pass(10 * MINUTE), 0);
    world.conditions[0].silenced = false;
    expect_one(MINUTE, ALERT_BEGAN, 1);
    assert_string_equal(world.last.alerts[0]->note, "");
}

static void each_event_is_sent(void **state)
{
    for (int i = 0; i < 3; i++) {
        set(0, WARNING_REPLICA_STARTED, true);
        expect_one(MINUTE, ALERT_BEGAN, 1);
    }
}

static void deleted_warning_ends_unless_it_returns(void **state)
{
    set(0, WARNING_DEVICE, true);
    expect_one(MINUTE, ALERT_BEGAN, 1);
    world.input.condition_count = 0;
    assert_int_equal(pass(MINUTE), 0);
    set(0, WARNING_DEVICE, true);
    assert_int_equal(pass(HOUR), 0);
    world.input.condition_count = 0;
    expect_one(7 * HOUR, ALERT_ENDED, 1);
    assert_non_null(strstr(world.last.alerts[0]->note, "deleted"));
    pass(1);
    assert_int_equal(world.input.record_count, 0);
}

static void clock_that_was_set_back_delays_nothing(void **state)
{
    set(0, WARNING_DEVICE, true);
    expect_one(MINUTE, ALERT_BEGAN, 1);
    set(0, WARNING_DEVICE, false);
    world.input.now_ns -= NS_PER_S * 24 * HOUR;
    expect_one(2 * MINUTE, ALERT_ENDED, 1);
}

static void chat_messages_fit_and_count_the_rest(void **state)
{
    static const enum warning_kind kinds[] = {WARNING_DEVICE, WARNING_AUDIT, WARNING_CEPH, WARNING_UPLINK};
    for (size_t i = 0; i < 400; i++) {
        set(i, kinds[i % 4], true);
        ((Covey__V1__Warning *)world.conditions[i].warning)->fix = arena_printf(&world.arena, "%0400zu", i);
    }
    expect_one(MINUTE, ALERT_BEGAN, 400);
    const Covey__V1__AlertMessage *message =
        alert_message_make(&(struct alert_origin){"shop", "node1", 1}, world.last.alerts, 400, &world.arena);
    const char *body = alert_render(message, &(struct receiver){.type = RECEIVER_NTFY}, "", "", &world.arena).body;
    int shown = 0;
    for (const char *at = body; (at = strstr(at, "\n- ")) != NULL; at++) {
        shown++;
    }
    assert_in_range(strlen(body), 3000, ALERT_CHAT_BYTES_MAX);
    assert_non_null(strstr(body, arena_printf(&world.arena, "\n%d more not shown.", 400 - shown)));
}

static void discord_gets_the_beginning_of_a_long_alert(void **state)
{
    static const struct receiver discord = {.type = RECEIVER_SLACK, .url = "https://chat.test/api/webhooks/1/a/slack"};
    set(0, WARNING_DEVICE, true);
    Covey__V1__Warning *warning = (Covey__V1__Warning *)world.conditions[0].warning;
    warning->description = arena_printf(&world.arena, "It is broken %01400d", 0);
    warning->fix = arena_printf(&world.arena, "%01400d", 0);
    expect_one(MINUTE, ALERT_BEGAN, 1);
    const Covey__V1__AlertMessage *message =
        alert_message_make(&(struct alert_origin){"shop", "node1", 1}, world.last.alerts, 1, &world.arena);
    json_t *body = json_loads(alert_render(message, &discord, "", "", &world.arena).body, 0, NULL);
    const char *text = json_string_value(json_object_get(body, "text"));
    assert_non_null(text);
    assert_in_range(strlen(text), 1400, ALERT_DISCORD_BYTES_MAX);
    assert_true(strstr(text, "It is broken") != NULL && strstr(text, "The rest is not shown") != NULL);
    json_decref(body);
}

static void lines_are_valid_text(void **state)
{
    struct buf wide = {0};
    assert_string_equal(alert_line("a\r\n\x1b\xc2\x85\xe2\x80\xa8ü\xff\xe8\xaa", &world.arena), "a     ü???");
    for (int i = 0; i < ALERT_LINE_BYTES_MAX; i++) {
        buf_puts(&wide, "x語");
    }
    const char *line = alert_line(wide.data, &world.arena);
    assert_true(utf8_valid(line, strlen(line)));
    assert_in_range(strlen(line), ALERT_LINE_BYTES_MAX, ALERT_LINE_BYTES_MAX + 7);
    buf_free(&wide);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(sends_beginning_and_end_once),
        TEST(sends_what_passed_unseen_but_not_the_past),
        TEST(filters_by_severity),
        TEST(flapping_does_not_flood),
        TEST(constant_news_delay_a_message_for_two_minutes),
        TEST(each_worse_stage_is_sent_once),
        TEST(planned_absence_is_sent_only_when_overdue),
        TEST(each_event_is_sent),
        TEST(deleted_warning_ends_unless_it_returns),
        TEST(clock_that_was_set_back_delays_nothing),
        TEST(chat_messages_fit_and_count_the_rest),
        TEST(discord_gets_the_beginning_of_a_long_alert),
        TEST(lines_are_valid_text),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
