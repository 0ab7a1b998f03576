/* Runs each call of the host in a child process, which reads the request, runs the service and sends the answer. */
#include "agent.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include <utlist.h>

enum { FIRST_STREAM_FD = STDERR_FILENO + 1 };

static const struct agent_service_entry {
    const char *name;
    agent_service *serve;
    size_t stream_count;
    bool killed_with_session; /* it could take a stream that was cut off for complete */
} services[] = {
    {SERVICE_EXEC, command__serve, EXEC_STREAM_COUNT, false},
    {SERVICE_EXEC_IN_CWD, command__serve, EXEC_STREAM_COUNT, false},
    {SERVICE_FILE, file_access__serve, FILE_STREAM_COUNT, true},
    {SERVICE_STATE, measure__state, 1, false},
    {SERVICE_METRICS, measure__metrics, 1, false},
    {SERVICE_SOCKETS, sockets__serve, 1, false},
    {SERVICE_SETUP, setup__serve, 1, false},
    {SERVICE_FREEZE, freeze__serve, 1, false},
    {SERVICE_THAW, freeze__serve_thaw, 1, false},
    {SERVICE_CLOCK, clock__serve, 1, false},
};

static struct abortable_child {
    struct abortable_child *next;
    pid_t pid;
} * abortable;

static struct rlimit inherited_files; /* for commands; the main process needs more descriptors */

/* ---- in the child ---- */

/* Keeps only the streams, so that the child holds neither the port nor the streams of other calls open. */
static bool keep_streams(int *streams, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        streams[i] = fcntl(streams[i], F_DUPFD, FIRST_STREAM_FD + LINK_CALL_STREAMS_MAX);
    }
    for (size_t i = 0; i < count; i++) {
        streams[i] = dup3(streams[i], FIRST_STREAM_FD + (int)i, O_CLOEXEC);
        if (streams[i] < 0) {
            return false;
        }
    }
    closefrom(FIRST_STREAM_FD + (int)count);
    return true;
}

[[noreturn]] static void run_child(const struct agent_service_entry *service, int *streams, pid_t parent)
{
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || getppid() != parent || !keep_streams(streams, service->stream_count) ||
        setrlimit(RLIMIT_NOFILE, &inherited_files) < 0) {
        _exit(1);
    }
    struct error err = ERROR_INIT;
    struct lines control = {.fd = streams[0], .bytes_max = HELPER_INPUT_BYTES_MAX};
    const struct agent_call call = {.request = lines_wait(&control), .control = &control, .streams = streams};
    json_t *answer = json_object();
    if (call.request == NULL) {
        _exit(1);
    }
    if (service->serve(&call, answer, &err) != STATUS_OK) {
        answer = helper__error_answer(&err);
    }
    _exit(lines_send(control.fd, answer, AGENT_NO_TIMEOUT) ? 0 : 1);
}

/* ---- in the main process ---- */

static void raise_descriptor_limit(void)
{
    if (inherited_files.rlim_max == 0 && getrlimit(RLIMIT_NOFILE, &inherited_files) == 0) {
        const struct rlimit most = {inherited_files.rlim_max, inherited_files.rlim_max};
        (void)setrlimit(RLIMIT_NOFILE, &most); /* without it, fewer calls can run at once */
    }
}

static void close_all(const int *fds, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        close(fds[i]);
    }
}

static bool start_child(const struct agent_service_entry *service, int *sockets)
{
    int theirs[LINK_CALL_STREAMS_MAX], pair[2];
    size_t count = 0;
    raise_descriptor_limit();
    for (; count < service->stream_count && socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) == 0; count++) {
        sockets[count] = pair[0];
        theirs[count] = pair[1];
    }
    const pid_t parent = getpid(), pid = count == service->stream_count ? fork() : -1;
    if (pid == 0) {
        run_child(service, theirs, parent);
    }
    if (pid < 0) {
        log_warn("agent.call", "service=%s errno=%d", service->name, errno);
        close_all(sockets, count);
    } else if (service->killed_with_session) {
        struct abortable_child *child = xmalloc(sizeof *child);
        child->pid = pid;
        LL_PREPEND(abortable, child);
    }
    close_all(theirs, count);
    return pid > 0;
}

bool calls__start(const char *service, int *sockets, size_t count)
{
    for (size_t i = 0; i < countof(services); i++) {
        if (str_eq(services[i].name, service) && services[i].stream_count == count) {
            return start_child(&services[i], sockets);
        }
    }
    return false;
}

void calls__abort(void)
{
    for (const struct abortable_child *child = abortable; child != NULL; child = child->next) {
        kill(child->pid, SIGKILL);
    }
}

void calls__reap(void)
{
    for (pid_t pid = 0; (pid = waitpid(-1, NULL, WNOHANG)) > 0;) {
        struct abortable_child **place = &abortable;
        while (*place != NULL && (*place)->pid != pid) {
            place = &(*place)->next;
        }
        struct abortable_child *child = *place;
        if (child != NULL) {
            *place = child->next;
            free(child);
        }
    }
}
