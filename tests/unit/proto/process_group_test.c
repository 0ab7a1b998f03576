/* No process of an interruptible program outlives its caller. Each of them holds a FIFO open until it exits. */
#include "proto/core/process.h"

#include <fcntl.h>
#include <poll.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

enum { WAIT_MS = 60 * 1000 };

static char fifo[64];

static int open_fifo(void)
{
    snprintf(fifo, sizeof fifo, "/tmp/covey-group-%d", (int)getpid());
    assert_int_equal(mkfifo(fifo, 0600), 0);
    return open(fifo, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
}

static bool goes_on(int64_t started_ms)
{
    return true;
}

static int run_script(const char *script)
{
    const char *const argv[] = {"sh", "-c", script, fifo, NULL};
    const struct process_limit limit = {.timeout_ms = WAIT_MS, .may_continue = goes_on};
    struct process_result result;
    const int status = process_run_limited(argv, NULL, "\n", 1, limit, &result, ERROR_IGNORED);
    process_result_free(&result);
    return status;
}

/* Returns 0 once all writers have exited. */
static ssize_t read_byte(int reader)
{
    char byte = 0;
    assert_int_equal(poll(&(struct pollfd){.fd = reader, .events = POLLIN}, 1, WAIT_MS), 1);
    return read(reader, &byte, 1);
}

static void test_children_end_when_the_caller_is_killed(void **state)
{
    const int reader = open_fifo();
    const pid_t caller = fork();
    if (caller == 0) {
        _exit(run_script("read -r line; exec 3>\"$0\"; (echo >&3; exec sleep 120) & wait"));
    }
    assert_int_equal(read_byte(reader), 1);
    assert_int_equal(unlink(fifo), 0);
    assert_int_equal(kill(caller, SIGKILL), 0);
    assert_int_equal(waitpid(caller, NULL, 0), caller);
    assert_int_equal(read_byte(reader), 0);
    close(reader);
}

static void test_children_end_when_the_program_has_crashed(void **state)
{
    const int reader = open_fifo();
    assert_int_equal(run_script("read -r line; exec 3>\"$0\"; sleep 120 & kill -9 $$"), STATUS_OK);
    assert_int_equal(unlink(fifo), 0);
    assert_int_equal(read_byte(reader), 0);
    close(reader);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_children_end_when_the_caller_is_killed),
                                       cmocka_unit_test(test_children_end_when_the_program_has_crashed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
