/* covey-init: the first process of an application; see README.md. Without arguments it runs the program of the plan.
 * `init check TIMEOUT_MS COMMAND…` runs a health check with the program's user, environment and directory. */
#include "account.h"
#include "init.h"
#include "plan.h"

#include <err.h>
#include <errno.h>
#include <grp.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { CHECK_COMMAND_INDEX = 3 };

char *plan_next(const struct plan *plan, const char *name, const char *previous)
{
    const size_t length = strlen(name);
    size_t at = previous != NULL ? (size_t)(previous - plan->data) + strlen(previous) + 1 : 0;
    for (; at < plan->size; at += strlen(plan->data + at) + 1) {
        if (strncmp(plan->data + at, name, length) == 0 && plan->data[at + length] == '=') {
            return plan->data + at + length + 1;
        }
    }
    return NULL;
}

static char **list_arguments(const struct plan *plan)
{
    size_t count = 0;
    char **list = calloc(plan->size / sizeof "arg=" + 1, sizeof *list);
    if (list == NULL) {
        err(EXIT_SETUP_FAILED, "cannot list the arguments");
    }
    for (char *one = NULL; (one = plan_next(plan, "arg", one)) != NULL;) {
        list[count++] = one;
    }
    return list;
}

/* ---- the program's process ---- */

void make_directory(char *path)
{
    for (char *slash = strchr(path + 1, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        *slash = '\0';
        mkdir(path, 0755);
        *slash = '/';
    }
    mkdir(path, 0755);
}

static void become_user(const char *user)
{
    static struct account account;
    FILE *users = fopen("/etc/passwd", "re"), *groups = fopen("/etc/group", "re");
    const char *problem = account_find(user, users, groups, &account);
    if (problem != NULL) {
        errx(EXIT_SETUP_FAILED, "cannot run as \"%s\": %s", user, problem);
    }
    setenv("HOME", account.home, 0);
    /* Programs open /dev/stdout again, which needs access to the console. A check has no console. */
    if (isatty(STDOUT_FILENO) != 0 && fchown(STDOUT_FILENO, account.uid, (gid_t)-1) != 0) {
        warn("cannot give the console to \"%s\"", user);
    }
    if (setgroups(account.group_count, account.groups) != 0 || setgid(account.gid) != 0 || setuid(account.uid) != 0) {
        err(EXIT_SETUP_FAILED, "cannot run as \"%s\"", user);
    }
}

[[noreturn]] static void execute(const struct plan *plan, char **arguments)
{
    char *directory = plan_next(plan, "cwd", NULL);
    sigset_t none;
    for (char *pair = NULL; (pair = plan_next(plan, "env", pair)) != NULL;) {
        putenv(pair);
    }
    streams_adopt();
    make_directory(directory);
    if (chdir(directory) != 0) {
        err(EXIT_SETUP_FAILED, "cannot enter %s", directory);
    }
    become_user(plan_next(plan, "user", NULL));
    for (int signo = 1; signo < NSIG; signo++) {
        static const struct sigaction default_action; /* all zero, also in the layout of the kernel */
        syscall(SYS_rt_sigaction, signo, &default_action, NULL, NSIG / 8); /* signal() skips those of the C library */
    }
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    execvp(arguments[0], arguments);
    err(errno == ENOENT ? EXIT_NOT_FOUND : EXIT_NOT_EXECUTABLE, "cannot run %s", arguments[0]);
}

/* The child leads a process group, which gets the console. */
static pid_t spawn(const struct plan *plan, char **arguments)
{
    const pid_t child = fork();
    if (child < 0) {
        err(EXIT_SETUP_FAILED, "cannot start %s", arguments[0]);
    }
    if (child == 0) {
        execute(plan, arguments);
    }
    return child;
}

static int exit_status(int status)
{
    return WIFSIGNALED(status) ? EXIT_SIGNAL_BASE + WTERMSIG(status) : WEXITSTATUS(status);
}

/* ---- the two modes ---- */

/* Forwards signals and reaps orphans until the program exits. The kernel then kills the remaining processes. */
static int supervise(pid_t program, int stop_signal, const sigset_t *all)
{
    for (;;) {
        const int signo = sigwaitinfo(all, NULL);
        int status = 0;
        if (signo > 0 && signo != SIGCHLD) {
            /* liblxc asks an init to halt with one of these two, depending on its signal mask. */
            kill(program, signo == SIGPWR || signo == SIGRTMIN + 3 ? stop_signal : signo);
        }
        for (pid_t child; (child = waitpid(-1, &status, WNOHANG)) > 0;) {
            if (child == program) {
                return exit_status(status);
            }
        }
    }
}

static int run_check(const struct plan *plan, long timeout_ms, char **command)
{
    const struct timespec limit = {timeout_ms / 1000, timeout_ms % 1000 * 1000000};
    const pid_t child = spawn(plan, command);
    int status = 0;
    sigset_t exited;
    sigemptyset(&exited);
    sigaddset(&exited, SIGCHLD);
    while (waitpid(child, &status, WNOHANG) == 0) {
        if (sigtimedwait(&exited, NULL, &limit) < 0 && errno == EAGAIN) {
            kill(-child, SIGKILL);
            errx(EXIT_SETUP_FAILED, "the check did not end within %ld ms", timeout_ms);
        }
    }
    return exit_status(status);
}

int main(int argc, char **argv)
{
    static struct plan plan;
    sigset_t all;
    program_invocation_short_name = "covey-init";
    umask(022);
    plan.data = read_whole(APPLICATION_MOUNT "/" APPLICATION_PLAN, &plan.size);
    if (plan.data == NULL || plan_next(&plan, "arg", NULL) == NULL) {
        errx(EXIT_SETUP_FAILED, "this program runs only in the applications of covey");
    }
    const bool checks = argc > CHECK_COMMAND_INDEX && strcmp(argv[1], "check") == 0;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL); /* a stop during the preparation stays pending */
    if (!checks) {
        prepare_container(&plan);
        streams_open(&plan);
    }
    if (!checks && plan_next(&plan, "direct", NULL) != NULL) {
        execute(&plan, list_arguments(&plan));
    }
    if (checks) {
        return run_check(&plan, strtol(argv[2], NULL, 10), argv + CHECK_COMMAND_INDEX);
    }
    char **arguments = list_arguments(&plan);
    const pid_t program = spawn(&plan, arguments);
    free(arguments);
    streams_relay();
    const int status = supervise(program, (int)strtol(plan_next(&plan, "stop", NULL), NULL, 10), &all);
    streams_drain();
    return status;
}
