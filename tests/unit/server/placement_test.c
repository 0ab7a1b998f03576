/* Placement candidates, the choice of a member, and rules between instances (docs/guide/placement.md). */
#include "server/core/base/daemon.h"
#include "server/services/placement/placement.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

struct daemon *the_daemon;

static struct placement_member member(uint64_t id, int64_t instances)
{
    return (struct placement_member){
        .id = id, .online = true, .project_may = true, .architecture = "x86_64", .instances = instances};
}

static uint64_t choose(struct placement_member *members, size_t count, bool group, const char *wanted, uint64_t last)
{
    const struct placement_wish wish = {.group = group, .instance.architecture = wanted, .last = last};
    return placement_choose(members, count, &wish);
}

static void fewest_then_in_turn(void **state)
{
    struct placement_member list[] = {member(3, 2), member(2, 1), member(1, 1), member(4, 5)};
    unsigned taken[5] = {0};
    uint64_t last = 0;
    for (unsigned i = 0; i < 200; i++) {
        last = choose(list, 4, false, NULL, last);
        assert_int_equal(last, i % 2 == 0 ? 1 : 2);
        taken[last]++;
    }
    assert_int_equal(taken[1], 100);
    assert_int_equal(taken[2], 100);
    list[2].instances = 2;
    assert_int_equal(choose(list, 4, false, "", 1), 2);
    assert_int_equal(choose(list, 0, false, NULL, 1), 0);
}

static void names_and_replicas(void **state)
{
    struct placement_member list[] = {member(1, 0), member(2, 9), member(3, 0), member(4, 0)};
    list[0].name_taken = true;
    list[2].excluded = VERDICT_NO_REPLICA;
    list[3].state = MEMBER_EVACUATED;
    list[3].online = false;
    assert_int_equal(placement_choose(list, 4, &(struct placement_wish){0}), 2);
    assert_int_equal(list[0].verdict, VERDICT_NAMESAKE);
    assert_int_equal(list[2].verdict, VERDICT_NO_REPLICA);
    assert_int_equal(list[3].verdict, VERDICT_OFFLINE);
    assert_int_equal(placement_choose(list, 1, &(struct placement_wish){0}), 1);
    assert_int_equal(placement_choose(list, 1, &(struct placement_wish){.needs_name = true}), 0);
    assert_int_equal(list[0].verdict, VERDICT_NAME_TAKEN);
}

/* Each rejected member gets a reason. */
static void verdicts(void **state)
{
    struct placement_member list[] = {member(1, 2), member(2, 2), member(3, 5), member(4, 0), member(5, 0),
                                      member(6, 0), member(7, 0), member(8, 0), member(9, 0)};
    list[3].online = false;
    list[4].state = MEMBER_EVACUATED;
    list[5].mode = PLACEMENT_MANUAL;
    list[6].mode = PLACEMENT_GROUP;
    list[7].architecture = "aarch64";
    list[8].holds = true;
    struct placement_wish wish = {.instance.architecture = "x86_64", .last = 1};
    assert_int_equal(placement_choose(list, 9, &wish), 2);
    static const enum placement_verdict expected[] = {VERDICT_EQUAL,      VERDICT_CHOSEN,       VERDICT_BUSIER,
                                                      VERDICT_OFFLINE,    VERDICT_EVACUATED,    VERDICT_MANUAL,
                                                      VERDICT_GROUP_ONLY, VERDICT_ARCHITECTURE, VERDICT_HOLDER};
    for (size_t i = 0; i < 9; i++) {
        assert_int_equal(list[i].verdict, expected[i]);
    }
    wish.named = 3; /* a scriptlet may name any candidate, */
    assert_int_equal(placement_choose(list, 9, &wish), 3);
    assert_int_equal(list[0].verdict, VERDICT_NOT_NAMED);
    assert_int_equal(list[3].verdict, VERDICT_OFFLINE);
    wish.named = 4; /* but no other member */
    assert_int_equal(placement_choose(list, 9, &wish), 0);
}

static void who_is_no_candidate(void **state)
{
    struct placement_member list[] = {member(1, 0), member(2, 9)};
    list[0].online = false;
    assert_int_equal(choose(list, 2, false, NULL, 0), 2);
    list[0] = member(1, 0);
    for (int64_t s = 1; s <= 2; s++) {
        list[0].state = s;
        assert_int_equal(choose(list, 2, false, NULL, 0), 2);
    }
    list[0] = member(1, 0);
    list[0].lost = true; /* it may be dead, but is the only candidate */
    assert_int_equal(choose(list, 2, false, NULL, 0), 2);
    assert_int_equal(list[0].verdict, VERDICT_OFFLINE);
    list[1].lost = true;
    assert_int_equal(choose(list, 2, false, NULL, 0), 1);
    list[1].lost = false;
    list[0] = member(1, 0);
    list[0].project_may = false;
    assert_int_equal(choose(list, 2, false, NULL, 0), 2);
    list[1].online = false;
    assert_int_equal(choose(list, 2, false, NULL, 0), 0);
}

/* Every combination of scheduler mode and target. */
static void scheduler_modes(void **state)
{
    static const struct {
        const char *mode;
        bool none, in_group, other_group;
    } table[] = {{"all", true, true, false},
                 {"", true, true, false},
                 {"group", false, true, false},
                 {"manual", false, false, false}};
    for (size_t i = 0; i < countof(table); i++) {
        struct placement_member one = member(7, 0);
        assert_int_equal(placement_mode_parse(table[i].mode, &one.mode), 0);
        assert_int_equal(choose(&one, 1, false, NULL, 0), table[i].none ? 7 : 0);
        assert_int_equal(choose(&one, 1, true, NULL, 0), table[i].other_group ? 7 : 0);
        one.in_group = true;
        assert_int_equal(choose(&one, 1, true, NULL, 0), table[i].in_group ? 7 : 0);
    }
    enum placement_mode mode;
    assert_int_equal(placement_mode_parse("none", &mode), -1);
    assert_int_equal(mode, PLACEMENT_MANUAL); /* an unknown word must not attract instances */
}

static void architectures(void **state)
{
    struct placement_member list[] = {member(1, 0), member(2, 3)};
    list[0].architecture = "aarch64";
    assert_int_equal(choose(list, 2, false, "x86_64", 0), 2);
    assert_int_equal(choose(list, 2, false, "i686", 0), 2);
    assert_int_equal(choose(list, 2, false, "armv7l", 0), 1);
    assert_int_equal(choose(list, 2, false, "s390x", 0), 0);
    assert_false(architecture_runs("i686", "x86_64"));
}

/* Twelve creations, each counted before the next: 4/4/4. */
static void creations_spread(void **state)
{
    struct placement_member list[] = {member(1, 0), member(2, 0), member(3, 0)};
    for (int i = 0; i < 12; i++) {
        uint64_t id = choose(list, 3, false, "x86_64", (uint32_t)i);
        assert_true(id >= 1 && id <= 3);
        list[id - 1].instances++;
    }
    for (int i = 0; i < 3; i++) {
        assert_int_equal(list[i].instances, 4);
    }
}

/* ---- rules between instances, checked pair by pair against their definition ---- */

enum { FLEETS = 1000, MEMBERS_MAX = 7, PEERS_MAX = 12 };

struct fleet {
    struct placement_member members[MEMBERS_MAX];
    size_t member_count;
    struct placement_peer peers[PEERS_MAX];
    size_t peer_count;
    struct placement_rules rules; /* of the one to be placed */
};

static size_t below(size_t limit)
{
    return limit > 0 ? (size_t)random() % limit : 0;
}

static bool chance(unsigned one_in)
{
    return random() % one_in == 0;
}

static struct placement_rules random_rules(void)
{
    static const char *const words[] = {"", "a", "b"};
    return (struct placement_rules){.spread = (enum placement_distance)(random() % 3),
                                    .among = words[random() % 2],
                                    .spread_strict = chance(3),
                                    .together = chance(2) ? NULL : words[1 + random() % 2],
                                    .together_strict = chance(3)};
}

static void random_fleet(struct fleet *fleet)
{
    *fleet = (struct fleet){.member_count = 1 + (size_t)random() % MEMBERS_MAX,
                            .peer_count = (size_t)random() % (PEERS_MAX + 1),
                            .rules = random_rules()};
    for (size_t i = 0; i < fleet->member_count; i++) {
        fleet->members[i] = member(10 + 3 * i, random() % 4);
        fleet->members[i].domain = random() % 3;
        fleet->members[i].state = chance(6) ? MEMBER_EVACUATED : MEMBER_CREATED;
        fleet->members[i].online = !chance(8);
    }
    for (size_t i = 0; i < fleet->peer_count; i++) {
        fleet->peers[i] = (struct placement_peer){.instance = (int64_t)i + 1,
                                                  .name = "peer",
                                                  .member = fleet->members[below(fleet->member_count)].id,
                                                  .rules = random_rules()};
    }
}

static const struct placement_member *home(const struct fleet *fleet, const struct placement_peer *peer)
{
    for (size_t i = 0; i < fleet->member_count; i++) {
        if (fleet->members[i].id == peer->member) {
            return &fleet->members[i];
        }
    }
    return NULL;
}

static bool keep_apart(const struct placement_rules *a, const struct placement_rules *b)
{
    return a->spread != DISTANCE_NONE && b->spread != DISTANCE_NONE && strcmp(a->among, b->among) == 0;
}

static bool belong_together(const struct placement_rules *a, const struct placement_rules *b)
{
    return a->together != NULL && b->together != NULL && strcmp(a->together, b->together) == 0;
}

struct cost {
    bool allowed;
    int64_t parts[4]; /* lower is better; earlier parts take precedence */
};

static struct cost cost_of(const struct fleet *fleet, const struct placement_member *at)
{
    struct cost cost = {.allowed = at->online && at->state == MEMBER_CREATED, .parts = {0, 0, 0, at->instances}};
    bool companions = false, insists = fleet->rules.together_strict;
    for (size_t i = 0; i < fleet->peer_count; i++) {
        const struct placement_peer *peer = &fleet->peers[i];
        const struct placement_member *there = home(fleet, peer);
        if (keep_apart(&fleet->rules, &peer->rules)) {
            bool wide = fleet->rules.spread == DISTANCE_DOMAIN || peer->rules.spread == DISTANCE_DOMAIN;
            bool near = there == at || (wide && there->domain == at->domain);
            cost.allowed = cost.allowed && !(near && (fleet->rules.spread_strict || peer->rules.spread_strict));
            cost.parts[1] += wide && there->domain == at->domain;
            cost.parts[2] += there == at;
        }
        if (belong_together(&fleet->rules, &peer->rules) && there->state != MEMBER_EVACUATED) {
            companions = true;
            insists = insists || peer->rules.together_strict;
            cost.parts[0] -= there == at;
        }
    }
    cost.allowed = cost.allowed && !(companions && insists && cost.parts[0] == 0);
    return cost;
}

static bool better(const struct cost *a, const struct cost *b)
{
    for (size_t i = 0; i < 4; i++) {
        if (a->parts[i] != b->parts[i]) {
            return a->parts[i] < b->parts[i];
        }
    }
    return false;
}

static void rules_as_defined(void **state)
{
    unsigned placed = 0, refused = 0, ruled = 0;
    srandom(20240229);
    for (int round = 0; round < FLEETS; round++) {
        struct fleet fleet;
        random_fleet(&fleet);
        struct cost costs[MEMBERS_MAX] = {{0}};
        for (size_t i = 0; i < fleet.member_count; i++) {
            costs[i] = cost_of(&fleet, &fleet.members[i]);
        }
        placement_relate(fleet.members, fleet.member_count, &fleet.rules, fleet.peers, fleet.peer_count);
        uint64_t chosen = choose(fleet.members, fleet.member_count, false, NULL, (uint32_t)random());
        bool any = false;
        const struct cost *taken = NULL;
        for (size_t i = 0; i < fleet.member_count; i++) {
            any = any || costs[i].allowed;
            taken = fleet.members[i].id == chosen ? &costs[i] : taken;
            assert_int_equal(fleet.members[i].verdict < VERDICT_REFUSED, costs[i].allowed);
            ruled += fleet.members[i].verdict == VERDICT_SPREAD || fleet.members[i].verdict == VERDICT_TOGETHER;
        }
        assert_int_equal(chosen != 0, any);
        if (taken == NULL) {
            refused++;
            continue;
        }
        placed++;
        assert_true(taken->allowed);
        for (size_t i = 0; i < fleet.member_count; i++) {
            assert_false(costs[i].allowed && better(&costs[i], taken));
        }
    }
    /* the random fleets cover both outcomes */
    assert_true(placed > FLEETS / 2 && refused > FLEETS / 50 && ruled > FLEETS / 10);
}

static void rules_from_settings(void **state)
{
    struct arena arena;
    struct settings config = {0};
    struct placement_rules rules;
    arena_init(&arena);
    placement_rules_read(&config, &rules);
    assert_false(placement_rules_any(&rules));
    settings_set(&config, "placement.spread", "failure-domain", &arena);
    settings_set(&config, "placement.spread.strict", "true", &arena);
    placement_rules_read(&config, &rules);
    assert_true(placement_rules_any(&rules) && rules.spread == DISTANCE_DOMAIN && rules.spread_strict);
    assert_string_equal(rules.among, "");
    assert_null(rules.together);
    settings_set(&config, "placement.group", "web", &arena);
    placement_rules_read(&config, &rules);
    assert_true(rules.spread == DISTANCE_DOMAIN && str_eq(rules.among, "web"));
    settings_set(&config, "placement.spread", NULL, &arena);
    settings_set(&config, "placement.spread.among", "own", &arena);
    placement_rules_read(&config, &rules);
    assert_true(rules.spread == DISTANCE_MEMBER && str_eq(rules.among, "own"));
    arena_clear(&arena);
}

/* Each member is better than the one before it, although it has more instances. */
static void virtual_machines(void **state)
{
    static const struct {
        struct placement_machines host;
        enum placement_verdict verdict;
    } cases[] = {
        {{.problem = "no QEMU", .capacity_bytes = 1000, .wanted_bytes = 400}, VERDICT_NO_MACHINES},
        {{.capacity_bytes = 399, .wanted_bytes = 400}, VERDICT_TOO_SMALL},
        {{.runs_now = true, .capacity_bytes = 1000, .wanted_bytes = 400, .running_bytes = 601}, VERDICT_MEMORY_TAKEN},
        {{.emulated = true, .capacity_bytes = 1000, .wanted_bytes = 400}, VERDICT_EMULATES},
        {{.capacity_bytes = 1000, .wanted_bytes = 400, .assigned_bytes = 900, .running_bytes = 900}, VERDICT_FULLER},
        {{.runs_now = true, .capacity_bytes = 2000, .wanted_bytes = 400, .assigned_bytes = 1600, .running_bytes = 1600},
         VERDICT_CHOSEN},
    };
    enum { COUNT = countof(cases) };
    struct placement_member list[COUNT];
    for (size_t i = 0; i < COUNT; i++) {
        list[i] = member(i + 1, (int64_t)i);
        list[i].machines = cases[i].host;
    }
    assert_int_equal(choose(list, COUNT, false, NULL, 0), COUNT);
    for (size_t i = 0; i < COUNT; i++) {
        assert_int_equal(list[i].verdict, cases[i].verdict);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(fewest_then_in_turn), cmocka_unit_test(verdicts),
        cmocka_unit_test(names_and_replicas),  cmocka_unit_test(who_is_no_candidate),
        cmocka_unit_test(scheduler_modes),     cmocka_unit_test(architectures),
        cmocka_unit_test(creations_spread),    cmocka_unit_test(rules_as_defined),
        cmocka_unit_test(rules_from_settings), cmocka_unit_test(virtual_machines),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
