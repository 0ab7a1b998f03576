/* A time limit that leaves out the time that a program needs on the CPUs. */
#include "proto/core/process.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

enum { TIMEOUT_MS = 400, GRACE_MS = 200, START_MS_MAX = 120 * 1000, POLL_US = 10 * 1000 };

static char marker[] = "/tmp/covey-grace-XXXXXX";

/* Delays the first look at the time limit until the program has used the whole grace. */
static bool await_marker_removal(int64_t started_ms)
{
    while (access(marker, F_OK) == 0 && time_mono_ms() - started_ms < START_MS_MAX) {
        usleep(POLL_US);
    }
    return true;
}

static void test_busy_program_gets_the_grace_and_no_more(void **state)
{
    static const char script[] = "while read -r ran waited rest </proc/$$/schedstat; do"
                                 "  if [ $((ran + waited)) -gt 200000000 ] && [ -e $0 ]; then /bin/rm $0; fi; "
                                 "done";
    const char *const argv[] = {"sh", "-c", script, marker, NULL};
    const struct process_limit limit = {
        .timeout_ms = TIMEOUT_MS, .cpu_grace_ms = GRACE_MS, .may_continue = await_marker_removal};
    struct process_result result;
    assert_int_equal(close(mkstemp(marker)), 0);
    const int64_t begun_ms = time_mono_ms();
    assert_int_equal(process_run_limited(argv, NULL, NULL, 1, limit, &result, ERROR_IGNORED), STATUS_DEADLINE_EXCEEDED);
    assert_true(time_mono_ms() - begun_ms >= TIMEOUT_MS + GRACE_MS);
    process_result_free(&result);
}

static void test_sleeping_program_gets_no_grace(void **state)
{
    const char *const argv[] = {"sleep", "60", NULL};
    const struct process_limit limit = {.timeout_ms = TIMEOUT_MS, .cpu_grace_ms = START_MS_MAX};
    struct process_result result;
    assert_int_equal(process_run_limited(argv, NULL, NULL, 1, limit, &result, ERROR_IGNORED), STATUS_DEADLINE_EXCEEDED);
    process_result_free(&result);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_busy_program_gets_the_grace_and_no_more),
                                       cmocka_unit_test(test_sleeping_program_gets_no_grace)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
