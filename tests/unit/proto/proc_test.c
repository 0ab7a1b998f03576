/* What /proc reports about a process, which chooses its own name. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "proto/core/proc.h"
#include <signal.h>
#include <sys/prctl.h>
#include <unistd.h>

static void test_name_does_not_change_stat(void **state)
{
    struct proc_stat plain;
    struct proc_stat renamed;
    assert_true(proc_read_stat(getpid(), &plain));
    assert_int_equal(prctl(PR_SET_NAME, "a) Z 1\nb) S"), 0);
    assert_true(proc_read_stat(getpid(), &renamed));
    assert_int_equal(renamed.state, 'R');
    assert_int_equal(renamed.parent, getppid());
    assert_int_equal(renamed.start_ticks, plain.start_ticks);
    assert_false(proc_read_stat(0, &plain));
}

static void test_signal_masks(void **state)
{
    sigset_t blocked;
    sigemptyset(&blocked);
    sigaddset(&blocked, SIGRTMAX);
    assert_int_equal(sigprocmask(SIG_SETMASK, &blocked, NULL), 0);
    assert_true(proc_has_signal(getpid(), "SigBlk", SIGRTMAX));
    assert_false(proc_has_signal(getpid(), "SigBlk", SIGUSR2));
    assert_false(proc_has_signal(getpid(), "Sig", SIGRTMAX));
}

static void test_cgroup_lines(void **state)
{
    char text[] = "3:cpu,cpuacct:/a:b/c\nbroken\n0::/\n";
    char *rest = text;
    struct proc_cgroup group;
    assert_true(proc_next_cgroup(&rest, &group));
    assert_string_equal(group.controllers, "cpu,cpuacct");
    assert_string_equal(group.path, "/a:b/c");
    assert_true(proc_next_cgroup(&rest, &group));
    assert_string_equal(group.controllers, "");
    assert_string_equal(group.path, "/");
    assert_false(proc_next_cgroup(&rest, &group));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_name_does_not_change_stat),
                                       cmocka_unit_test(test_signal_masks), cmocka_unit_test(test_cgroup_lines)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
