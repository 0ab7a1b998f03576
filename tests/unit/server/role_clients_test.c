/* The role planner with database clients, over every state of up to five members. */
#include "server/cluster/cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

struct daemon *the_daemon;

enum { MEMBERS_MAX = 5, STEPS_MAX = 32, STATES = 12 };

struct cluster {
    struct role_member members[MEMBERS_MAX];
    size_t count;
};

struct counts {
    size_t voters, live_voters, standbys, clients_with_role, eligible, absent;
};

static struct counts count_roles(const struct cluster *cluster)
{
    struct counts counts = {0};
    for (size_t i = 0; i < cluster->count; i++) {
        const struct role_member *member = &cluster->members[i];
        counts.voters += member->role == ROLE_VOTER;
        counts.live_voters += member->role == ROLE_VOTER && member->online;
        counts.standbys += member->role == ROLE_STANDBY;
        counts.clients_with_role += member->is_client && member->role != ROLE_SPARE;
        counts.eligible += !member->is_client;
        counts.absent += !member->online;
    }
    return counts;
}

static bool has_quorum(const struct cluster *cluster)
{
    const struct counts counts = count_roles(cluster);
    return 2 * counts.live_voters > counts.voters;
}

/* As handover_leadership(): a sole voter first gives another member a vote. */
static void hand_over(struct cluster *cluster, struct role_member *leader)
{
    const bool is_sole = count_roles(cluster).voters == 1;
    for (size_t i = 0; i < cluster->count; i++) {
        struct role_member *member = &cluster->members[i];
        if (member != leader && member->online && (is_sole ? !member->is_client : member->role == ROLE_VOTER)) {
            assert_false(member->is_client);
            member->role = ROLE_VOTER;
            member->leader = true;
            leader->leader = false;
            return;
        }
    }
    fail_msg("no member can take over");
}

static void settle(struct cluster *cluster, unsigned max_voters)
{
    for (unsigned steps = 0; steps < STEPS_MAX; steps++) {
        const struct role_change change = roles_plan_with_clients(cluster->members, cluster->count, max_voters, 2);
        if (change.id == 0) {
            return;
        }
        struct role_member *member = &cluster->members[change.id - 1];
        assert_true(change.role > member->role || (member->online && !member->is_client));
        if (member->leader) {
            hand_over(cluster, member);
        } else {
            member->role = change.role;
        }
        assert_true(has_quorum(cluster));
    }
    fail_msg("the roles do not settle");
}

static struct cluster decode(size_t count, unsigned long code)
{
    struct cluster cluster = {.count = count};
    cluster.members[0] = (struct role_member){
        .id = 1, .role = ROLE_VOTER, .online = true, .ready = true, .leader = true, .is_client = code % 2 == 1};
    code /= 2;
    for (size_t i = 1; i < count; i++, code /= STATES) {
        const bool online = code / 3 % 2 == 1;
        cluster.members[i] = (struct role_member){.id = i + 1,
                                                  .role = (enum member_role)(code % 3),
                                                  .online = online,
                                                  .ready = online,
                                                  .is_client = code / 6 % 2 == 1};
    }
    return cluster;
}

static void check_state(struct cluster cluster, unsigned max_voters)
{
    const struct counts before = count_roles(&cluster);
    if (before.eligible == 0 || !has_quorum(&cluster)) {
        return;
    }
    settle(&cluster, max_voters);
    assert_int_not_equal(count_roles(&cluster).voters, 2);
    if (before.eligible >= 3 && before.live_voters >= 3) {
        assert_true(count_roles(&cluster).live_voters >= 3);
    }
    for (size_t i = 0; i < cluster.count; i++) {
        cluster.members[i].online = cluster.members[i].ready = true;
    }
    settle(&cluster, max_voters);
    const struct counts after = count_roles(&cluster);
    const size_t voters = after.eligible < 3 ? 1 : after.eligible < max_voters ? after.eligible : max_voters;
    assert_int_equal(after.clients_with_role, 0);
    assert_int_equal(after.voters, voters);
    assert_int_equal(after.standbys, after.eligible - voters);
}

static void every_state(void **state)
{
    unsigned long states = 2;
    for (size_t count = 1; count <= MEMBERS_MAX; count++, states *= STATES) {
        for (unsigned long code = 0; code < states; code++) {
            check_state(decode(count, code), 3);
            check_state(decode(count, code), 5);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(every_state)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
