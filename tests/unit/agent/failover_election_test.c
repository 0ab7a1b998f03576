/* Members on a simulated link elect the holder of a failover address. Also the frames that they send. Needs no root. */
#include "server/agent/network/failover/failover_election.h"
#include "server/agent/network/neighbor_frames.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
/* clang-format off */
#include <cmocka.h>
/* clang-format on */
#include <string.h>
#include <sys/socket.h>

enum { MEMBERS_MAX = 100, OFFLINE_MS = 20000, NOBODY = -1, SEVERAL = -2 };

static struct member {
    struct election election;
    int side;       /* of a partition */
    bool off;       /* its host has no power */
    bool no_daemon; /* its kernel still answers */
    bool fenced;
} members[MEMBERS_MAX];
static int count, claims, announcer;
static bool foreign_host;
static int64_t now_ms;

static bool kernel_answers(const struct member *member)
{
    return member->election.holds && !member->off && !member->fenced;
}

static void deliver(struct member *from, unsigned actions)
{
    const bool queries = (actions & (ELECTION_QUERY_ALL | ELECTION_QUERY_HOLDER)) != 0;
    announcer = (actions & ELECTION_ANNOUNCE) != 0 ? (int)(from - members) : announcer;
    for (struct member *to = members; to < members + count && actions != 0; to++) {
        if (to == from || to->off || to->side != from->side) {
            continue;
        }
        to->fenced = to->no_daemon && (to->fenced || (actions & (ELECTION_ADVERTISE | ELECTION_FENCE)) != 0);
        if ((actions & ELECTION_ADVERTISE) != 0 && !to->no_daemon) {
            election_hear_advert(&to->election, from->election.member, from->election.advertised, now_ms);
        }
        if (queries && !to->no_daemon) {
            election_hear_query(&to->election, (actions & ELECTION_QUERY_ALL) == 0);
        }
        if (queries && kernel_answers(to)) {
            election_hear_answer(&from->election);
        }
    }
    if (queries && foreign_host) {
        election_hear_answer(&from->election);
    }
}

static int holder(void)
{
    int found = NOBODY;
    for (int i = 0; i < count; i++) {
        found = !kernel_answers(&members[i]) ? found : found == NOBODY ? i : SEVERAL;
    }
    return found;
}

/* Returns for how long nobody has answered. */
static int64_t run(int64_t ms)
{
    int64_t down_ms = 0;
    for (const int64_t end_ms = now_ms + ms; now_ms < end_ms; now_ms += 2) {
        for (struct member *member = members; member < members + count; member++) {
            if (member->off || member->no_daemon) {
                continue;
            }
            if (election_wants_claim(&member->election, now_ms)) {
                election_claim(&member->election, now_ms);
                claims++;
            }
            deliver(member, election_step(&member->election, now_ms));
        }
        down_ms += holder() == NOBODY ? 2 : 0;
    }
    return down_ms;
}

static struct member *form(int size)
{
    count = size;
    claims = 0;
    foreign_host = false;
    now_ms = 1000;
    for (int i = 0; i < count; i++) {
        members[i] = (struct member){.election = {.member = (uint64_t)i + 1,
                                                  .priority = PRIORITY_NORMAL,
                                                  .turn = (unsigned)((i + 1) % count),
                                                  .turns = (unsigned)count,
                                                  .offline_ms = OFFLINE_MS}};
        election_start(&members[i].election, false, now_ms);
    }
    assert_in_range(run(3000), 500, 1000);
    assert_int_equal(holder(), count - 1);
    assert_int_equal(claims, 1);
    claims = 0;
    return &members[count - 1];
}

static void set_priorities(enum election_priority priority)
{
    for (int i = 0; i < count; i++) {
        members[i].election.priority = priority;
    }
}

static void test_power_loss(void **state)
{
    static const int sizes[] = {2, 3, MEMBERS_MAX};
    for (size_t i = 0; i < countof(sizes); i++) {
        for (int priority = PRIORITY_ISOLATED_EVACUATED; priority <= PRIORITY_NORMAL; priority++) {
            struct member *first = form(sizes[i]);
            set_priorities((enum election_priority)priority);
            assert_int_equal(run(1000 + 90 * priority), 0);
            first->off = true;
            assert_in_range(run(6000), 2000, priority == PRIORITY_NORMAL ? 3000 : 4200);
            assert_int_equal(claims, 1);
            assert_int_equal(announcer, holder());
        }
    }
}

static void test_short_faults_move_nothing(void **state)
{
    struct member *first = form(3);
    first->side = 1;
    run(1500);
    first->side = 0;
    members[0].no_daemon = true; /* A standby that has stalled has missed no answers. */
    run(10000);
    members[0].no_daemon = false;
    run(2000);
    first->no_daemon = true;
    run(OFFLINE_MS - 4000);
    first->no_daemon = false;
    first->election.priority = PRIORITY_ISOLATED;
    election_start(&first->election, true, now_ms);
    run(8000);
    first->election.priority = PRIORITY_NORMAL;
    assert_int_equal(run(60000), 0);
    assert_int_equal(claims, 0);
}

static void test_handover(void **state)
{
    struct member *first = form(3);
    members[0].election.priority = PRIORITY_EVACUATED;
    first->election.priority = PRIORITY_RESIGNING;
    assert_int_equal(run(500), 0);
    assert_int_equal(holder(), 1);
    members[1].election.priority = PRIORITY_EVACUATED; /* no better member is left */
    assert_int_equal(run(5000), 0);
    assert_int_equal(holder(), 1);
    first->election.priority = PRIORITY_NORMAL;
    assert_int_equal(run(2500), 0);
    assert_int_equal(holder(), 2);
    first->election.priority = PRIORITY_ISOLATED;
    assert_int_equal(run(12000), 0);
    assert_int_equal(holder(), 0);
    assert_int_equal(claims, 3);
}

static void test_partition(void **state)
{
    form(3);
    members[0].side = 1;
    members[0].election.priority = PRIORITY_ISOLATED;
    run(7000);
    assert_int_equal(holder(), SEVERAL);
    assert_int_equal(announcer, 2);
    members[0].side = 0;
    assert_int_equal(run(2100), 0);
    assert_int_equal(holder(), 2);
    members[1].side = 1; /* The cluster has another link, so both sides have a leader. */
    run(7000);
    members[1].side = 0;
    assert_int_equal(run(2100), 0);
    assert_int_equal(holder(), 1);
    assert_int_equal(announcer, 1);
}

static void test_dead_daemon(void **state)
{
    form(3)->no_daemon = true;
    set_priorities(PRIORITY_ISOLATED);
    assert_int_equal(run(3L * OFFLINE_MS), 0);
    assert_int_equal(holder(), 2);
    set_priorities(PRIORITY_NORMAL);
    assert_in_range(run(3000), 1, 1000);
    assert_int_equal(holder(), 0);
    assert_false(election_hears_foreign_host(&members[1].election));
}

static void test_daemon_dies_after_a_standby_has_started(void **state)
{
    struct member *first = form(2);
    struct election *standby = &members[0].election;
    run(first->election.due_ms - now_ms + 500);
    election_start(standby, false, now_ms);
    run(10);
    first->no_daemon = true;
    for (const int64_t end_ms = now_ms + 2L * OFFLINE_MS; standby->claim_ms == 0 && now_ms < end_ms;) {
        run(2);
    }
    assert_true(election_has_predecessor(standby, now_ms));
    assert_true(election_knows_predecessor(standby));
}

static void test_standby_starts_after_the_daemon_has_died(void **state)
{
    struct election *standby = &members[0].election;
    form(2)->no_daemon = true;
    election_start(standby, false, now_ms);
    for (const int64_t end_ms = now_ms + 2L * OFFLINE_MS; standby->claim_ms == 0 && now_ms < end_ms;) {
        run(2);
    }
    assert_true(election_has_predecessor(standby, now_ms));
    assert_false(election_knows_predecessor(standby));
}

static void test_queries_cause_few_adverts(void **state)
{
    struct election *election = &form(2)->election;
    int adverts = 0;
    for (const int64_t end_ms = now_ms + 1000; now_ms < end_ms; now_ms++) {
        election_hear_query(election, false);
        adverts += election_step(election, now_ms) != 0;
    }
    assert_int_equal(adverts, 4);
}

static void test_foreign_host(void **state)
{
    struct member *first = form(3);
    foreign_host = true;
    assert_int_equal(run(9000), 0);
    assert_true(election_hears_foreign_host(&first->election));
    first->off = true;
    run(OFFLINE_MS + 1000);
    assert_int_equal(claims, 0);
    assert_true(election_hears_foreign_host(&members[0].election));
    foreign_host = false;
    run(3000);
    assert_int_equal(holder(), 0);
    assert_false(election_hears_foreign_host(&members[0].election));
    assert_false(election_hears_foreign_host(&members[1].election));
}

static void test_frames(void **state)
{
    static const char *const texts[] = {"192.0.2.7", "2001:db8::7"};
    const struct neighbor_advert advert = {{2, 0, 0, 0, 0, 9}, PRIORITY_EVACUATED, 1, {192, 0, 2, 1}};
    const struct neighbor_link link = {.hwaddr = {2, 0, 0, 0, 0, 1}};
    for (size_t i = 0; i < 2; i++) {
        uint8_t frame[NEIGHBOR_FRAME_BYTES_MAX] = {0};
        struct neighbor_message message;
        struct subnet target;
        assert_int_equal(address_parse(texts[i], &target), 0);
        neighbor_write_query(&link, &target, false, frame);
        neighbor_parse(target.family, frame, sizeof frame, &message); /* padded, as an overlay's probe is */
        assert_int_equal(message.kind, NEIGHBOR_QUERY);
        assert_true(subnet_contains(&target, &message.target));
        const size_t bytes = neighbor_write_advert(&link, &target, &advert, false, frame);
        neighbor_parse(target.family, frame, bytes, &message);
        assert_int_equal(message.kind, NEIGHBOR_ADVERT);
        assert_true(subnet_contains(&target, &message.target));
        assert_memory_equal(&message.advert, &advert, sizeof advert);
        for (size_t part = 0; part < bytes; part++) {
            neighbor_parse(target.family, frame, part, &message);
            assert_int_not_equal(message.kind, NEIGHBOR_ADVERT);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_power_loss),
                                       cmocka_unit_test(test_short_faults_move_nothing),
                                       cmocka_unit_test(test_handover),
                                       cmocka_unit_test(test_partition),
                                       cmocka_unit_test(test_dead_daemon),
                                       cmocka_unit_test(test_foreign_host),
                                       cmocka_unit_test(test_daemon_dies_after_a_standby_has_started),
                                       cmocka_unit_test(test_standby_starts_after_the_daemon_has_died),
                                       cmocka_unit_test(test_queries_cause_few_adverts),
                                       cmocka_unit_test(test_frames)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
