/* The service `exec`. The command gets pipes or a terminal, like one in a container, and dies with this process. */
#include "agent.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <pty.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    EXIT_NOT_EXECUTABLE = 126,
    EXIT_NOT_FOUND = 127,
    EXIT_SIGNALED = 128,
    QUIET_MS = 100, /* the wait for output of children that outlive the command */
    STANDARD_STREAMS = 3,
};

struct guest_command {
    const struct agent_call *call;
    int terminal;                                         /* the master, or -1 */
    int theirs[STANDARD_STREAMS], ours[STANDARD_STREAMS]; /* the two ends of each stream, or -1 */
    struct pump pumps[STANDARD_STREAMS];
    int children; /* a signalfd for SIGCHLD, which the main process has blocked */
    pid_t pid;    /* 0 once it has exited */
    int wait_status;
    bool ends_group; /* its process group is killed when it exits */
};

struct start_failure {
    int reason; /* an errno; 0 if the command runs */
    bool bad_cwd;
};

static void close_fd(int *fd)
{
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
}

/* ---- starting ---- */

static void resize(const struct guest_command *command, const json_t *request)
{
    const struct winsize size = {.ws_col = (unsigned short)helper__number(request, "width", 0),
                                 .ws_row = (unsigned short)helper__number(request, "height", 0)};
    if (command->terminal >= 0 && size.ws_col > 0 && size.ws_row > 0) {
        (void)ioctl(command->terminal, TIOCSWINSZ, &size); /* the command works with any size */
    }
}

static int open_terminal(struct guest_command *command, struct error *err)
{
    int slave = -1;
    if (openpty(&command->terminal, &slave, NULL, NULL, NULL) < 0 ||
        fchown(slave, (uid_t)helper__number(command->call->request, "uid", 0), (gid_t)-1) < 0 ||
        fcntl(command->terminal, F_SETFD, FD_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to open a terminal in the guest");
    }
    resize(command, command->call->request);
    for (int i = 0; i < STANDARD_STREAMS; i++) {
        command->theirs[i] = fcntl(slave, F_DUPFD_CLOEXEC, 0);
        command->ours[i] = i == STDERR_FILENO ? -1 : fcntl(command->terminal, F_DUPFD_CLOEXEC, 0);
    }
    close(slave);
    return STATUS_OK;
}

/* The user owns the pipes, so that the command can open /dev/stdout. */
static int open_pipes(struct guest_command *command, struct error *err)
{
    for (int i = 0; i < STANDARD_STREAMS; i++) {
        int ends[2];
        if (pipe2(ends, O_CLOEXEC) < 0 ||
            fchown(ends[0], (uid_t)helper__number(command->call->request, "uid", 0), (gid_t)-1) < 0) {
            return error_errno(err, errno, "Failed to create a pipe in the guest");
        }
        command->theirs[i] = ends[i == STDIN_FILENO ? 0 : 1];
        command->ours[i] = ends[i == STDIN_FILENO ? 1 : 0];
    }
    return STATUS_OK;
}

static char **string_list(const json_t *array)
{
    char **list = xcalloc(json_array_size(array) + 1, sizeof *list);
    for (size_t i = 0; i < json_array_size(array); i++) {
        const char *text = json_string_value(json_array_get(array, i));
        list[i] = (char *)(text != NULL ? text : "");
    }
    return list;
}

/* Returns only on failure, with errno. */
static void execute(const struct guest_command *command, bool *bad_cwd)
{
    const json_t *request = command->call->request;
    sigset_t none;
    sigemptyset(&none);
    for (int i = 0; i < STANDARD_STREAMS; i++) {
        if (dup2(command->theirs[i], i) < 0) {
            return;
        }
    }
    for (int number = 1; number < NSIG; number++) {
        signal(number, SIG_DFL);
    }
    if (setsid() < 0 || (command->terminal >= 0 && ioctl(STDIN_FILENO, TIOCSCTTY, 0) < 0) || setgroups(0, NULL) < 0 ||
        setgid((gid_t)helper__number(request, "gid", 0)) < 0 || setuid((uid_t)helper__number(request, "uid", 0)) < 0 ||
        prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || sigprocmask(SIG_SETMASK, &none, NULL) < 0 || chdir("/") < 0) {
        return;
    }
    if (chdir(helper__text(request, "cwd")) < 0 && json_is_true(json_object_get(request, "needs_cwd"))) {
        *bad_cwd = true;
        return;
    }
    char **arguments = string_list(json_object_get(request, "command"));
    environ = string_list(json_object_get(request, "environment")); /* execvp searches its PATH */
    execvp(arguments[0] != NULL ? arguments[0] : "", arguments);
    free(arguments);
}

/* Fills *failure if the command could not be executed. */
static int start(struct guest_command *command, struct start_failure *failure, struct error *err)
{
    int report[2];
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGCHLD);
    command->children = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK);
    if (command->children < 0 || pipe2(report, O_CLOEXEC) < 0 || (command->pid = fork()) < 0) {
        return error_errno(err, errno, "Failed to start a process in the guest");
    }
    if (command->pid == 0) {
        execute(command, &failure->bad_cwd);
        failure->reason = errno;
        _exit(write(report[1], failure, sizeof *failure) < 0 ? 2 : 1);
    }
    close(report[1]);
    if (TEMP_FAILURE_RETRY(read(report[0], failure, sizeof *failure)) != (ssize_t)sizeof *failure) {
        failure->reason = 0;
    }
    close(report[0]);
    return STATUS_OK;
}

/* ---- running ---- */

static void close_their_ends(struct guest_command *command)
{
    for (int i = 0; i < STANDARD_STREAMS; i++) {
        close_fd(&command->theirs[i]);
    }
}

static void follow_control(struct guest_command *command)
{
    for (json_t *line = NULL; (line = lines_next(command->call->control)) != NULL; json_decref(line)) {
        const int64_t number = helper__number(line, "signal", 0);
        if (command->pid > 0 && number > 0 && number < NSIG) {
            kill(json_is_true(json_object_get(line, "group")) ? -command->pid : command->pid, (int)number);
        }
        if (json_object_get(line, "ends_group") != NULL) {
            command->ends_group = json_is_true(json_object_get(line, "ends_group"));
        }
        resize(command, line);
    }
}

/* A terminal stays open until now, because the command may close it and open it again. */
static void follow_exit(struct guest_command *command)
{
    struct signalfd_siginfo signal;
    if (read(command->children, &signal, sizeof signal) > 0 &&
        waitpid(command->pid, &command->wait_status, WNOHANG) == command->pid) {
        if (command->ends_group) {
            kill(-command->pid, SIGKILL); /* no process can get the ID of a group that has members */
        }
        command->pid = 0;
        close_fd(&command->children);
        close_their_ends(command);
    }
}

static void run_pump(struct guest_command *command, int index)
{
    pump_run(&command->pumps[index]);
    if (pump_is_done(&command->pumps[index])) {
        close_fd(&command->ours[index]);
        shutdown(command->call->streams[EXEC_STREAM_INPUT + index], SHUT_RDWR);
    }
}

static bool holds_output(const struct pump *pump)
{
    return pump_event(pump).events == POLLOUT;
}

static void relay(struct guest_command *command)
{
    struct pump *pumps = command->pumps;
    const int *streams = command->call->streams;
    pump_init(&pumps[STDIN_FILENO], streams[EXEC_STREAM_INPUT], command->ours[STDIN_FILENO]);
    pump_init(&pumps[STDOUT_FILENO], command->ours[STDOUT_FILENO], streams[EXEC_STREAM_OUTPUT]);
    pump_init(&pumps[STDERR_FILENO], command->ours[STDERR_FILENO], streams[EXEC_STREAM_ERRORS]);
    follow_control(command); /* lines may have arrived with the request */
    while (!command->call->control->ended &&
           (command->pid > 0 || !pump_is_done(&pumps[STDOUT_FILENO]) || !pump_is_done(&pumps[STDERR_FILENO]))) {
        struct pollfd fds[] = {command->pid > 0 ? pump_event(&pumps[STDIN_FILENO]) : (struct pollfd){.fd = -1},
                               pump_event(&pumps[STDOUT_FILENO]),
                               pump_event(&pumps[STDERR_FILENO]),
                               {streams[EXEC_STREAM_CONTROL], POLLIN, 0},
                               {command->children, POLLIN, 0}};
        const bool waits =
            command->pid > 0 || holds_output(&pumps[STDOUT_FILENO]) || holds_output(&pumps[STDERR_FILENO]);
        if (poll(fds, countof(fds), waits ? -1 : QUIET_MS) == 0) {
            return;
        }
        if (fds[STANDARD_STREAMS].revents != 0) {
            follow_control(command);
        }
        for (int i = 0; i < STANDARD_STREAMS; i++) {
            if (fds[i].revents != 0) {
                run_pump(command, i);
            }
        }
        if (fds[STANDARD_STREAMS + 1].revents != 0) {
            follow_exit(command);
        }
    }
}

static void describe_failure(const struct start_failure *failure, json_t *answer)
{
    if (failure->bad_cwd) {
        struct error err = ERROR_INIT;
        error_errno(&err, failure->reason, "Cannot enter the working directory (cwd)");
        json_object_set_new(answer, "error", json_string(err.text));
        json_object_set_new(answer, "bad_cwd", json_true());
        return;
    }
    const bool missing = failure->reason == ENOENT || failure->reason == ENOTDIR;
    json_object_set_new(answer, "return", json_integer(missing ? EXIT_NOT_FOUND : EXIT_NOT_EXECUTABLE));
    json_object_set_new(answer, "error", json_string(missing ? "Command not found" : "Command not executable"));
}

int command__serve(const struct agent_call *call, json_t *answer, struct error *err)
{
    static struct guest_command command;
    struct start_failure failure = {0};
    command.call = call;
    command.terminal = -1;
    const bool interactive = json_is_true(json_object_get(call->request, "pty"));
    if ((interactive ? open_terminal : open_pipes)(&command, err) != STATUS_OK ||
        start(&command, &failure, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (failure.reason != 0) {
        describe_failure(&failure, answer);
        return STATUS_OK;
    }
    if (!interactive) {
        close_their_ends(&command);
    }
    if (lines_send(call->control->fd, json_pack("{s:i}", "started", (int)command.pid), AGENT_NO_TIMEOUT)) {
        relay(&command);
    }
    if (command.pid > 0) {
        kill(command.pid, SIGKILL);
        return error_set(err, STATUS_CANCELLED, "The host has ended the command");
    }
    const int status = command.wait_status;
    json_object_set_new(answer, "return",
                        json_integer(WIFSIGNALED(status) ? EXIT_SIGNALED + WTERMSIG(status) : WEXITSTATUS(status)));
    return STATUS_OK;
}
