/* Finding and starting programs. */
#include "proto/core/program.h"

#include "proto/core/core.h"
#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>
#include <stdcountof.h>

static void test_find(void **state)
{
    struct error err = ERROR_INIT;
    char directory[] = "/tmp/covey-program-test-XXXXXX";
    assert_non_null(mkdtemp(directory));
    char *expected = xasprintf("%s/covey-example", directory);
    setenv("COVEY_LIBEXEC", directory, 1);

    assert_int_equal(file_write_atomic(expected, "", 0, 0700, &err), STATUS_OK);
    char *found = program_find("covey-example", &err);
    assert_string_equal(found, expected);
    free(found);

    /* A program that $COVEY_LIBEXEC lacks is found beside the running one. */
    found = program_find(program_invocation_short_name, &err);
    char *self = realpath("/proc/self/exe", NULL);
    assert_string_equal(found, self);
    free(self);
    free(found);

    assert_int_equal(dir_remove_all(directory, &err), STATUS_OK);
    assert_null(program_find("covey-example", &err));
    assert_int_equal(err.code, STATUS_FAILED_PRECONDITION);
    assert_non_null(strstr(err.text, "covey-example was not found"));
    free(expected);
}

static bool script_succeeds(const char *script, struct program program)
{
    const char *const argv[] = {"sh", "-c", script, NULL};
    pid_t pid = 0;
    int status = 0;
    program.argv = argv;
    assert_int_equal(program_start(&program, &pid), 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    return WIFEXITED(status) && WEXITSTATUS(status) == 0;
}

static void test_descriptors(void **state)
{
    const int fds[] = {PROGRAM_FD_NULL, PROGRAM_FD_INHERIT, PROGRAM_FD_INHERIT};
    const struct program program = {.fds = fds, .fd_count = 3};
    assert_int_equal(dup2(STDERR_FILENO, 77), 77);
    assert_true(script_succeeds("test $(readlink /proc/$$/fd/0) = /dev/null", program));
    assert_false(script_succeeds("test -L /proc/$$/fd/77", program));
    assert_true(script_succeeds("test -L /proc/$$/fd/2 && ! test -L /proc/$$/fd/77", (struct program){0}));
    close(77);
}

static void test_cause(void **state)
{
    static const char *const cases[][2] = {
        {NULL, ""},
        {"[2026-01-01T00:00:00Z WARN  virtiofsd] Use of deprecated option\nerror: Invalid compat argument\n\n"
         "Usage: virtiofsd\n\nFor more information, try '--help'.\n",
         "error: Invalid compat argument"},
        {"resize2fs 1.47.0 (5-Feb-2023)\nresize2fs: Bad magic number\n", "resize2fs: Bad magic number"},
        {"  WARNING: Failed to connect\n  Volume group not found\n", "Volume group not found"},
        {"Waiting for a connection\nConnected\nmount failed\nfatal\n", "Waiting for a connection; mount failed"},
        {"\nUsage: tool FILE", "Usage: tool FILE"},
    };
    char cause[PROGRAM_CAUSE_BYTES];
    for (size_t i = 0; i < countof(cases); i++) {
        assert_string_equal(program_cause(cases[i][0], cause), cases[i][1]);
    }
    char *flood = xasprintf("%01000d\nerror: full", 0);
    assert_string_equal(program_cause(flood, cause), "error: full");
    free(flood);
    char *long_path = xasprintf("write failed on \"/%01000d\": No space left on device\nrsync error: code 11", 0);
    assert_true(str_prefix(program_cause(long_path, cause), "write failed on \"/000"));
    assert_non_null(strstr(cause, "000\": No space left on device"));
    free(long_path);
}

static void test_group_and_session(void **state)
{
    static const char leads_group[] = "test $(cut -d' ' -f5 /proc/$$/stat) = $$";
    static const char leads_session[] = "test $(cut -d' ' -f6 /proc/$$/stat) = $$";
    assert_false(script_succeeds(leads_group, (struct program){0}));
    assert_true(script_succeeds(leads_group, (struct program){.isolated = true}));
    assert_false(script_succeeds(leads_session, (struct program){.isolated = true}));
    assert_true(script_succeeds(leads_session, (struct program){.isolated = true, .new_session = true}));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_find), cmocka_unit_test(test_descriptors),
                                       cmocka_unit_test(test_cause), cmocka_unit_test(test_group_and_session)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
