/* When snapshots and backups are due, and who is asked again. */
#include "server/services/volumes/snapshot_schedule.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

struct daemon *the_daemon; /* main.c is not linked */

static void busy_ones_are_asked_again(void **state)
{
    struct snapshot_waits waits = {0}, next = {0}, later = {0};
    struct snapshot_minutes minutes;
    int64_t last = 0;
    assert_true(snapshot_minutes_next(&last, &minutes));
    assert_int_equal(minutes.to, last);
    snapshot_answered(&next, 1, last, STATUS_OK);
    snapshot_answered(&next, 2, last, STATUS_FAILED_PRECONDITION);
    snapshot_answered(&next, 3, last, STATUS_UNAVAILABLE);
    snapshot_round_ended(&waits, &next);
    assert_int_equal(snapshot_waits_since(&waits, 1), 0);
    assert_int_equal(snapshot_waits_since(&waits, 2), last);
    assert_int_equal(snapshot_waits_since(&waits, 3), 0);

    const int64_t due = last;
    snapshot_minutes_next(&last, &minutes); /* in the same minute, as a rule: nothing new is due */
    assert_int_equal(snapshot_due(&minutes, "* * * * *", 1, 0) == 0, due == last);
    snapshot_answered(&later, 2, due, STATUS_OK);
    snapshot_round_ended(&waits, &later);
    assert_int_equal(waits.count, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(busy_ones_are_asked_again)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
