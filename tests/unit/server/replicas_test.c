/* Leases and choices of replicas (server/ha/replicas/rules.h), with a model of what members and leaders do. */
#include "server/ha/replicas/rules.h"
#include "server/model/keys/protection_defaults.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

struct daemon *the_daemon;

static void a_lease_is_over_when_its_member_counts_as_dead(void **state)
{
    assert_int_equal(lease_length(0), 0);
    assert_int_equal(lease_length(FAILOVER_THRESHOLD_DEFAULT_S * INT64_C(1000)) / 1000, FAILOVER_LEASE_DEFAULT_S);
    for (int64_t threshold = 11000; threshold < 600000; threshold += 997) {
        const int64_t length = lease_length(threshold);
        assert_true(length > 0 && length + lease_margin(length) <= threshold);
        assert_true(lease_margin(length) >= 2000 + length / 20);
    }
}

static void who_waits_knows_the_longest_lease(void **state)
{
    assert_int_equal(lease_longest(1000, 500), 1000);
    assert_int_equal(lease_longest(500, 1000), 1000);
    assert_int_equal(lease_longest(0, 1000), 0);
    assert_int_equal(lease_longest(1000, 0), 0);

    const int64_t margin = lease_margin(10000);
    struct lease_facts facts = {.led_since_ms = 5000, .longest_ms = 10000};
    assert_int_equal(lease_rest(&facts, 5000), 10000 + margin); /* a former leader may have just granted a lease */
    assert_int_equal(lease_rest(&facts, 15000 + margin), 0);
    facts.given_until_ms = 40000;
    assert_int_equal(lease_rest(&facts, 31000), 9000 + margin);
    assert_int_equal(lease_rest(&facts, 40000 + margin + 1), 0);
}

/* A member renews at random times while responses are lost, leaders and the threshold change, and clocks differ by 2 %.
 * Whenever a leader may fail over, the member's last lease has expired. */
static void never_two(void **state)
{
    srand(4711);
    for (int round = 0; round < 20000; round++) {
        int64_t now = 1000000, row = 0, acting = 1, until = now; /* of the member: true time, by its own clock */
        struct lease_facts facts = {.led_since_ms = now};
        for (int step = 0; step < 20; step++) {
            const int64_t sent = now, length = lease_length(11000 + rand() % 100000);
            now += rand() % 300;
            row = lease_longest(acting, length); /* written before the answer */
            facts.given_until_ms = now + length > facts.given_until_ms ? now + length : facts.given_until_ms;
            now += rand() % 300;
            if (rand() % 3 > 0) { /* the response arrives */
                acting = length;
                until = sent + length * 51 / 50;
            }
            if (rand() % 5 == 0) {
                facts = (struct lease_facts){.led_since_ms = now};
            }
            now += rand() % 5000;
        }
        facts.longest_ms = row;
        assert_true(row > 0);
        assert_true(now + lease_rest(&facts, now) >= until);
    }
}

static void replicas_stay_where_they_are(void **state)
{
    const uint64_t offered[] = {5, 2, 3, 4}, holders[] = {3, 9};
    uint64_t out[4];
    assert_int_equal(replicas_choose(offered, 4, holders, 2, 2, out), 2);
    assert_true(out[0] == 3 && out[1] == 5);
    assert_int_equal(replicas_choose(offered, 4, holders, 2, 0, out), 0);
    assert_int_equal(replicas_choose(offered, 1, holders, 2, 4, out), 1);
    assert_int_equal(replicas_choose(offered, 4, NULL, 0, 4, out), 4);
    assert_true(out[0] == 5 && out[3] == 4);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lease_is_over_when_its_member_counts_as_dead),
        cmocka_unit_test(who_waits_knows_the_longest_lease),
        cmocka_unit_test(never_two),
        cmocka_unit_test(replicas_stay_where_they_are),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
