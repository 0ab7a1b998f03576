/* Which scheduled backups are kept. */
#include "server/model/backups/retention.h"

#include "proto/core/core.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

enum { HOUR_MS = 3600 * 1000, BACKUPS_MAX = 64 };

static int64_t time_ms(const char *text)
{
    int64_t ns = 0;
    assert_int_equal(time_parse_rfc3339(text, &ns), 0);
    return ns / 1000000;
}

/* Makes a backup every 12 hours up to `last`, and applies the rule after each, as the server does. */
static void expect_kept(struct retention rule, int64_t east_s, const char *first, const char *last,
                        const char *expected)
{
    struct retained backups[BACKUPS_MAX] = {0};
    size_t count = 0;
    for (int64_t now_ms = time_ms(first); now_ms <= time_ms(last); now_ms += INT64_C(12) * HOUR_MS) {
        assert_true(count < BACKUPS_MAX);
        memmove(backups + 1, backups, count * sizeof *backups);
        backups[0] = (struct retained){now_ms, east_s};
        const size_t all = count + 1;
        retention_select(&rule, backups, all);
        count = 0;
        for (size_t i = 0; i < all; i++) {
            backups[count] = backups[i];
            count += backups[i].keep;
        }
    }
    struct buf kept = {0};
    for (size_t i = 0; i < count; i++) {
        char text[40];
        time_rfc3339(backups[i].created_ms * 1000000, text, sizeof text);
        buf_printf(&kept, "%s%.8s", i > 0 ? " " : "", text + strlen("YYYY-"));
    }
    assert_string_equal(kept.data, expected);
    buf_free(&kept);
}

#define FIRST "2025-01-01T11:00:00Z"
#define WEDNESDAY "2026-01-07T23:00:00Z"

static void each_key_alone(void **state)
{
    expect_kept((struct retention){.last = 3}, 0, FIRST, WEDNESDAY, "01-07T23 01-07T11 01-06T23");
    expect_kept((struct retention){.daily = 3}, 0, FIRST, WEDNESDAY, "01-07T23 01-06T23 01-05T23");
    expect_kept((struct retention){.weekly = 3}, 0, FIRST, WEDNESDAY, "01-07T23 01-04T23 12-28T23");
    expect_kept((struct retention){.monthly = 3}, 0, FIRST, WEDNESDAY, "01-07T23 12-31T23 11-30T23");
    expect_kept((struct retention){0}, 0, FIRST, WEDNESDAY, "01-07T23");
}

static void keys_overlap(void **state)
{
    expect_kept((struct retention){2, 2, 2, 2}, 0, FIRST, WEDNESDAY, "01-07T23 01-07T11 01-06T23 01-04T23 12-31T23");
}

static void periods_are_local(void **state)
{
    expect_kept((struct retention){.daily = 2, .monthly = 2}, 7200, FIRST, WEDNESDAY, "01-07T23 01-07T11 12-31T11");
}

static void a_pause_deletes_nothing(void **state)
{
    struct retained backups[] = {{time_ms(WEDNESDAY)}, {time_ms("2025-01-07T00:00:00Z")}, {time_ms(FIRST)}};
    retention_select(&(struct retention){.monthly = 2}, backups, 3);
    assert_true(backups[0].keep && backups[1].keep && !backups[2].keep);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(each_key_alone), cmocka_unit_test(keys_overlap),
                                       cmocka_unit_test(periods_are_local), cmocka_unit_test(a_pause_deletes_nothing)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
