/* The conditions in a member's memory, and their texts. */
#include "server/agent/system/conditions.h"
#include "server/model/advice.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

static struct arena arena;
static int changes;

static void count_change(void)
{
    changes++;
}

static size_t count(bool by_leader)
{
    return conditions_list(by_leader, &arena).count;
}

static void only_changes_are_announced(void **state)
{
    struct condition one = {
        .kind = WARNING_DEVICE, .object = CONDITION_INSTANCE, .name = "c1", .part = "eth0", .cause = "first"};
    changes = 0;
    condition_clear(&one);
    condition_set(&one);
    one.project = "default";
    condition_set(&one);
    assert_int_equal(changes, 1);
    one.cause = "second";
    condition_set(&one);
    assert_int_equal(changes, 2);
    assert_int_equal(count(false), 1);
    assert_string_equal(conditions_list(false, &arena).items[0].cause, "second");
    condition_clear(&one);
    assert_int_equal(changes, 3);
    assert_int_equal(count(false), 0);
}

static void an_object_is_cleared_with_all_parts(void **state)
{
    struct condition one = {.kind = WARNING_DEVICE, .object = CONDITION_INSTANCE, .name = "c1", .part = "eth0"};
    struct condition other = one;
    other.project = "other";
    condition_set(&other);
    condition_set(&one);
    one.part = "eth1";
    condition_set(&one);
    one.kind = WARNING_RECOVERY_FILE;
    condition_set(&one);
    conditions_clear_object(&(struct condition){.kind = WARNING_DEVICE, .object = CONDITION_INSTANCE, .name = "c1"});
    assert_int_equal(count(false), 2);
    conditions_clear_object(&(struct condition){.object = CONDITION_INSTANCE, .name = "c1"});
    assert_int_equal(count(false), 1);
    condition_clear(&other);
    assert_int_equal(count(false), 0);
}

static void a_check_replaces_its_kind(void **state)
{
    const uint64_t bit = UINT64_C(1) << WARNING_POOL_FULL;
    const struct condition list[] = {{.kind = WARNING_POOL_FULL, .object = CONDITION_POOL, .name = "b", .member = 2},
                                     {.kind = WARNING_POOL_FULL, .object = CONDITION_POOL, .name = "b", .member = 1},
                                     {.kind = WARNING_QUORUM}};
    assert_true(conditions_list(true, &arena).unchecked_kinds & bit);
    conditions_replace(WARNING_POOL_FULL, true, list, 3);
    assert_false(conditions_list(true, &arena).unchecked_kinds & bit);
    assert_int_equal(count(true), 2);
    assert_int_equal(count(false), 0);
    changes = 0;
    conditions_replace(WARNING_POOL_FULL, true, list, 2);
    assert_int_equal(changes, 0);
    conditions_replace(WARNING_POOL_FULL, true, list, 1);
    assert_int_equal(conditions_list(true, &arena).items[0].member, 2);
    conditions_end_leadership();
    assert_int_equal(count(true), 0);
    assert_true(conditions_list(true, &arena).unchecked_kinds & bit);
}

static void texts_name_the_object(void **state)
{
    const struct condition one = {.object = CONDITION_INSTANCE, .project = "shop", .name = "web"};
    const char *url = condition_url(&one, &arena);
    assert_string_equal(url, "/1.0/instances/web?project=shop");
    assert_string_equal(condition_describe(WARNING_AUTOSTART, url, "No disk", &arena),
                        "Instance web in project shop: No disk");
    assert_string_equal(advice_text(condition_default_advice(WARNING_AUTOSTART, url, "", "", &arena), &arena),
                        "Correct the reported error. If a pool, interface or device was missing, the instance then "
                        "starts automatically. Otherwise run \"covey start web --project shop\".");
    assert_string_equal(
        advice_text(condition_default_advice(WARNING_AUTOSTART, "/1.0/instances/web?project=r%26d", "", "", &arena),
                    &arena),
        "Correct the reported error. If a pool, interface or device was missing, the instance then "
        "starts automatically. Otherwise run \"covey start web --project 'r&d'\".");
    assert_string_equal(condition_describe(WARNING_BGP_UNAVAILABLE, "", "No BIRD", &arena), "BGP unavailable: No BIRD");
    for (int kind = 0; kind < WARNING_KIND_END; kind++) { /* "none" is the location of a single server */
        assert_null(
            strstr(advice_text(condition_default_advice((enum warning_kind)kind, url, "none", "", &arena), &arena),
                   "--target none"));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_changes_are_announced), cmocka_unit_test(an_object_is_cleared_with_all_parts),
        cmocka_unit_test(a_check_replaces_its_kind), cmocka_unit_test(texts_name_the_object)};
    arena_init(&arena);
    conditions_watch(count_change);
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    arena_clear(&arena);
    return failed;
}
