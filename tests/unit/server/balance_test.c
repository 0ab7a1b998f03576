/* Rebalancing plans, compared with the benefit of every possible single move. */
#include "server/core/base/daemon.h"
#include "server/services/placement/balance.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

struct daemon *the_daemon;

enum { MEMBERS_MAX = 6, INSTANCES_MAX = 24, FLEETS = 1000 };

static const double GIB = 1024.0 * 1024 * 1024;

struct fleet {
    struct balance_member members[MEMBERS_MAX];
    size_t member_count;
    struct balance_instance instances[INSTANCES_MAX];
    size_t instance_count;
    bool may[INSTANCES_MAX][MEMBERS_MAX];
};

static void add_members(struct fleet *fleet, size_t count)
{
    *fleet = (struct fleet){.member_count = count};
    for (size_t i = 0; i < count; i++) {
        fleet->members[i] = (struct balance_member){
            .place = {.id = i + 1, .online = true, .domain = (int64_t)i % 2}, .memory = 8 * GIB, .cpus = 4};
    }
}

static struct balance_instance *add(struct fleet *fleet, size_t member, double memory, double cpus)
{
    size_t i = fleet->instance_count++;
    for (size_t k = 0; k < fleet->member_count; k++) {
        fleet->may[i][k] = true;
    }
    fleet->instances[i] = (struct balance_instance){.id = (int64_t)i + 1,
                                                    .project = 1,
                                                    .name = "c",
                                                    .member = member,
                                                    .movable = true,
                                                    .may = fleet->may[i],
                                                    .memory = memory,
                                                    .cpus = cpus};
    fleet->members[member].place.instances++;
    fleet->members[member].memory_used += memory;
    fleet->members[member].cpus_used += cpus;
    return &fleet->instances[i];
}

static size_t below(size_t limit)
{
    return limit > 0 ? (size_t)random() % limit : 0;
}

static size_t plan_within(struct fleet *fleet, struct balance_limits limits, struct arena *arena,
                          struct balance_move **moves)
{
    return balance_plan(fleet->members, fleet->member_count, fleet->instances, fleet->instance_count, limits, arena,
                        moves);
}

static size_t plan(struct fleet *fleet, struct arena *arena, struct balance_move **moves)
{
    return plan_within(fleet, (struct balance_limits){.moves_max = BALANCE_MOVES_MAX}, arena, moves);
}

static void limits_end_a_plan(void **state)
{
    struct fleet fleet;
    struct arena arena;
    struct balance_move *moves = NULL;
    arena_init(&arena);
    add_members(&fleet, 2);
    for (int i = 0; i < 20; i++) {
        add(&fleet, 0, 0, 0);
    }
    assert_int_equal(plan_within(&fleet, (struct balance_limits){3, 0.2}, &arena, &moves), 3);
    assert_int_equal(plan_within(&fleet, (struct balance_limits){9, 0.2}, &arena, &moves), 6);
    assert_int_equal(fleet.members[1].place.instances, 9); /* 18 % fewer than 11 */
    assert_int_equal(plan_within(&fleet, (struct balance_limits){9, 0.2}, &arena, &moves), 0);
    fleet.members[0].memory_used = 2 * GIB; /* 25 percentage points more */
    fleet.members[1].memory = 0;
    assert_int_equal(plan_within(&fleet, (struct balance_limits){9, 0.2}, &arena, &moves), 0);
    fleet.members[1].memory = 8 * GIB;
    assert_int_equal(plan_within(&fleet, (struct balance_limits){9, 0.2}, &arena, &moves), 1);
    arena_clear(&arena);
}

static void counts_even_out(void **state)
{
    struct fleet fleet;
    struct arena arena;
    struct balance_move *moves = NULL;
    arena_init(&arena);
    add_members(&fleet, 3);
    for (int i = 0; i < 9; i++) {
        add(&fleet, 0, 0, 0);
    }
    assert_int_equal(plan(&fleet, &arena, &moves), 6);
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(fleet.members[i].place.instances, 3);
    }
    assert_int_equal(moves[0].why, BALANCE_COUNT);
    assert_int_equal(plan(&fleet, &arena, &moves), 0); /* a balanced cluster needs no move */
    arena_clear(&arena);
}

/* Two members have equally many instances, and one is out of memory. */
static void memory_evens_out(void **state)
{
    struct fleet fleet;
    struct arena arena;
    struct balance_move *moves = NULL;
    arena_init(&arena);
    add_members(&fleet, 2);
    for (int i = 0; i < 8; i++) {
        add(&fleet, 0, i < 3 ? 2 * GIB : 0, 0);
        add(&fleet, 1, 0, 0);
    }
    assert_true(plan(&fleet, &arena, &moves) >= 1);
    assert_int_equal(moves[0].why, BALANCE_MEMORY);
    assert_true(fleet.members[0].memory_used == 4 * GIB && fleet.members[1].memory_used == 2 * GIB);
    arena_clear(&arena);
}

static void who_stays(void **state)
{
    struct fleet fleet;
    struct arena arena;
    struct balance_move *moves = NULL;
    arena_init(&arena);
    add_members(&fleet, 2);
    for (int i = 0; i < 4; i++) {
        add(&fleet, 0, 0, 0)->movable = false;
    }
    assert_int_equal(plan(&fleet, &arena, &moves), 0);
    fleet.instances[2].movable = true;
    fleet.may[2][1] = false;
    assert_int_equal(plan(&fleet, &arena, &moves), 0);
    fleet.may[2][1] = true;
    fleet.members[1].place.online = false; /* its `may` flag would also exclude it */
    fleet.may[2][1] = false;
    assert_int_equal(plan(&fleet, &arena, &moves), 0);
    arena_clear(&arena);
}

static unsigned broken_rules(const struct fleet *fleet)
{
    unsigned broken = 0;
    for (size_t i = 0; i < fleet->instance_count; i++) {
        for (size_t k = 0; k < i; k++) {
            const struct balance_instance *a = &fleet->instances[i], *b = &fleet->instances[k];
            broken += a->rules.spread != DISTANCE_NONE && b->rules.spread != DISTANCE_NONE && a->member == b->member;
        }
    }
    return broken;
}

/* Placement rules that were set after the instances were placed. */
static void broken_rules_are_repaired(void **state)
{
    struct fleet fleet;
    struct arena arena;
    struct balance_move *moves = NULL;
    arena_init(&arena);
    add_members(&fleet, 3);
    for (int i = 0; i < 3; i++) {
        add(&fleet, 1, 0, 0)->rules = (struct placement_rules){.spread = DISTANCE_MEMBER, .among = ""};
        add(&fleet, (size_t)i % 2, 0, 0)->rules = (struct placement_rules){.among = "", .together = "shop"};
    }
    assert_true(plan(&fleet, &arena, &moves) >= 3);
    assert_int_equal(moves[0].why, BALANCE_RULES);
    assert_int_equal(broken_rules(&fleet), 0);
    assert_true(fleet.instances[1].member == fleet.instances[3].member &&
                fleet.instances[3].member == fleet.instances[5].member);
    arena_clear(&arena);
}

static void random_fleets(void **state)
{
    unsigned moved = 0;
    srandom(20240301);
    for (int round = 0; round < FLEETS; round++) {
        struct fleet fleet;
        struct arena arena;
        struct balance_move *moves = NULL;
        arena_init(&arena);
        add_members(&fleet, 2 + (size_t)random() % (MEMBERS_MAX - 1));
        size_t count = (size_t)random() % (INSTANCES_MAX + 1);
        for (size_t i = 0; i < count; i++) {
            size_t member = below(fleet.member_count);
            struct balance_instance *one =
                add(&fleet, member, (double)(random() % 3) * GIB / 2, (double)(random() % 3) / 4);
            one->movable = random() % 5 != 0;
            fleet.may[i][below(fleet.member_count)] = random() % 4 != 0;
            one->rules = (struct placement_rules){
                .spread = random() % 4 == 0 ? DISTANCE_MEMBER : DISTANCE_NONE, .among = "", .spread_strict = true};
        }
        unsigned broken = broken_rules(&fleet);
        size_t n = plan(&fleet, &arena, &moves);
        moved += (unsigned)n;
        assert_true(broken_rules(&fleet) <= broken);
        bool again[INSTANCES_MAX] = {false};
        for (size_t i = 0; i < n; i++) {
            const struct balance_instance *one = &fleet.instances[moves[i].instance];
            assert_true(one->movable && one->may[moves[i].to] && moves[i].from != moves[i].to);
            assert_false(again[moves[i].instance]);
            again[moves[i].instance] = true;
        }
        /* Moving any further unconstrained instance would not have been worthwhile. */
        double now = balance_unevenness(fleet.members, fleet.member_count);
        for (size_t i = 0; i < fleet.instance_count; i++) {
            const struct balance_instance *one = &fleet.instances[i];
            for (size_t k = 0; k < fleet.member_count; k++) {
                if (!one->movable || again[i] || placement_rules_any(&one->rules) || !one->may[k] || k == one->member) {
                    continue;
                }
                struct balance_member after[MEMBERS_MAX];
                memcpy(after, fleet.members, sizeof after);
                after[one->member].place.instances--;
                after[one->member].memory_used -= one->memory;
                after[one->member].cpus_used -= one->cpus;
                after[k].place.instances++;
                after[k].memory_used += one->memory;
                after[k].cpus_used += one->cpus;
                assert_true(balance_unevenness(after, fleet.member_count) > now - 0.001);
            }
        }
        arena_clear(&arena);
    }
    assert_true(moved > FLEETS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(counts_even_out), cmocka_unit_test(memory_evens_out),
        cmocka_unit_test(who_stays),       cmocka_unit_test(broken_rules_are_repaired),
        cmocka_unit_test(random_fleets),   cmocka_unit_test(limits_end_a_plan),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
