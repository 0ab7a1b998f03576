/* covey-scriptlet as users start it. */
#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#define USAGE                                                                                                          \
    "usage: covey-scriptlet [--check] FILE\n"                                                                          \
    "       covey-scriptlet --try FILE --request REQUEST.yaml\n"

static char path[64];

static int set_up(void **state)
{
    snprintf(path, sizeof(path), "/tmp/covey-scriptlet-XXXXXX");
    int fd = mkstemp(path);
    return fd < 0 ? -1 : close(fd);
}

static int tear_down(void **state)
{
    return unlink(path);
}

static void write_program(const char *text)
{
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

/* Starts it with one pipe for each of its outputs. */
static pid_t start(const char *option, const char *argument, int *out, int *err)
{
    int outs[2], errs[2];
    assert_int_equal(pipe2(outs, O_CLOEXEC), 0);
    assert_int_equal(pipe2(errs, O_CLOEXEC), 0);
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        dup2(outs[1], STDOUT_FILENO);
        dup2(errs[1], STDERR_FILENO);
        execl(SCRIPTLET_BINARY, "covey-scriptlet", option != NULL ? option : argument,
              option != NULL ? argument : (char *)NULL, (char *)NULL);
        _exit(127);
    }
    close(outs[1]);
    close(errs[1]);
    *out = outs[0];
    *err = errs[0];
    return pid;
}

static void read_end(int fd, char *text, size_t size)
{
    size_t len = 0;
    ssize_t part;
    while (len < size - 1 && (part = read(fd, text + len, size - 1 - len)) > 0) {
        len += (size_t)part;
    }
    text[len] = '\0';
    close(fd);
}

static void expect_of(const char *option, const char *argument, int status, const char *output, const char *errors)
{
    char out_text[4096], err_text[4096];
    int out, err, ended;
    pid_t pid = start(option, argument, &out, &err);
    read_end(out, out_text, sizeof(out_text));
    read_end(err, err_text, sizeof(err_text));
    assert_int_equal(waitpid(pid, &ended, 0), pid);
    assert_string_equal(err_text, errors);
    assert_string_equal(out_text, output);
    assert_true(WIFEXITED(ended));
    assert_int_equal(WEXITSTATUS(ended), status);
}

static void expect(const char *argument, int status, const char *output, const char *errors)
{
    expect_of(NULL, argument, status, output, errors);
}

/* A placement scriptlet is checked but not run, because there is no cluster for its functions. */
static void checks(void **state)
{
    char wanted[256];
    write_program("print('read')\ndef instance_placement(request, candidate_members):\n    set_target(nobody())\n");
    snprintf(wanted, sizeof(wanted), "%s:3:16: undefined: nobody\n", path);
    expect_of("--check", path, 1, "", wanted);
    write_program("print('read')\ndef instance_placement(request, candidate_members):\n    set_target('n1')\n");
    expect_of("--check", path, 0, "read\n", "");
    write_program("def instance_placement(request):\n    pass\n");
    snprintf(wanted, sizeof(wanted),
             "%s: The function instance_placement must have the parameters request and candidate_members, and has "
             "(request)\n",
             path);
    expect_of("--check", path, 1, "", wanted);
    expect_of("--chekc", path, 2, "", USAGE);
}

static void output_and_errors(void **state)
{
    char wanted[256];
    write_program("print('a', [1.5, None])\nprint(len('x' * 1000000))\n");
    expect(path, 0, "a [1.5, None]\n1000000\n", "");
    write_program("print('before')\ndef f():\n    return 1 // 0\n\nf()\n");
    snprintf(wanted, sizeof(wanted), "%s:3:14: floored division by zero\n", path);
    expect(path, 1, "before\n", wanted);
    write_program("x = [1,\n");
    snprintf(wanted, sizeof(wanted), "%s:2:1: got end of file, want ']'\n", path);
    expect(path, 1, "", wanted);
    write_program("x = [1] * 100000000\n");
    snprintf(wanted, sizeof(wanted), "%s:1:9: out of memory\n", path);
    expect(path, 1, "", wanted);
    expect("/nowhere/x.star", 1, "", "covey-scriptlet: /nowhere/x.star: No such file or directory\n");
    expect("--help", 2, "", USAGE);
}

/* Returns the number after `name` in a process's status, or -1. */
static long status_number(pid_t pid, const char *name)
{
    char file[64], line[256];
    long number = -1;
    snprintf(file, sizeof(file), "/proc/%d/status", (int)pid);
    FILE *status = fopen(file, "r");
    while (status != NULL && fgets(line, sizeof(line), status) != NULL) {
        if (strncmp(line, name, strlen(name)) == 0) {
            number = strtol(line + strlen(name), NULL, 10);
        }
    }
    if (status != NULL) {
        fclose(status);
    }
    return number;
}

static void gave_up_rights(void **state)
{
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
    skip();
#endif
    int out, err;
    /* Each step is expensive, so it computes until the time limit. */
    write_program("def f():\n    x = 'a' * 5000000\n    for i in range(100000):\n        y = x.upper()[:1]\nf()\n");
    pid_t pid = start(NULL, path, &out, &err);
    const struct timespec pause = {.tv_nsec = 5000000};
    for (int i = 0; i < 1000 && status_number(pid, "Seccomp:") != 2; i++) {
        nanosleep(&pause, NULL);
    }
    long filter = status_number(pid, "Seccomp:"), no_new = status_number(pid, "NoNewPrivs:");
    long user = status_number(pid, "Uid:"), capabilities = status_number(pid, "CapEff:");
    kill(pid, SIGKILL);
    waitpid(pid, NULL, 0);
    close(out);
    close(err);
    assert_int_equal(filter, 2);
    assert_int_equal(no_new, 1);
    assert_int_not_equal(user, 0);
    assert_int_equal(capabilities, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(output_and_errors),
        cmocka_unit_test(checks),
        cmocka_unit_test(gave_up_rights),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
