/* `serve-files` runs file commands for one container, one after another (serve.h). Starting a program and creating
 * namespaces cost many times as much as writing a small file, so they happen only once.
 *
 * A confined child (../../common/confine.c) receives the requests and forks a process for each. Only that process
 * enters the container's root directory. Between requests, nothing here keeps the container's file systems busy. */
#include "serve.h"

#include "commands.h"
#include "file_work.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    DAEMON_SOCKET = STDIN_FILENO,
    WATCH_MS = 1000,
    ENDED_MS_MAX = 60 * 1000, /* the time for writing the last data after the other side has closed */
};

struct file_request {
    json_t *in;
    int fds[FILE_FDS]; /* -1 if absent */
};

static void close_fd(int *fd)
{
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
}

static void request_free(struct file_request *request)
{
    for (size_t i = 0; i < FILE_FDS; i++) {
        close_fd(&request->fds[i]);
    }
    json_decref(request->in);
}

/* ---- messages ---- */

/* Returns false, with nothing to free, once the daemon has closed the socket. */
static bool receive_request(struct file_request *out)
{
    static char text[FILE_MESSAGE_BYTES_MAX];
    union {
        struct cmsghdr header;
        char space[CMSG_SPACE(sizeof out->fds)];
    } rights;
    struct iovec part = {text, sizeof text};
    struct msghdr message = {
        .msg_iov = &part, .msg_iovlen = 1, .msg_control = &rights, .msg_controllen = CMSG_LEN(sizeof out->fds)};
    const ssize_t length = TEMP_FAILURE_RETRY(recvmsg(DAEMON_SOCKET, &message, MSG_CMSG_CLOEXEC));
    if (length <= 0) {
        return false;
    }
    *out = (struct file_request){.in = json_loadb(text, (size_t)length, 0, NULL), .fds = {-1, -1, -1}};
    const struct cmsghdr *header = CMSG_FIRSTHDR(&message);
    if (header != NULL && header->cmsg_type == SCM_RIGHTS) {
        memcpy(out->fds, CMSG_DATA(header), header->cmsg_len - CMSG_LEN(0));
    }
    return true;
}

/* Returns false if the daemon no longer listens. */
static bool send_answer(int status, const struct error *err, bool last)
{
    json_t *answer = status == STATUS_OK ? json_pack("{s:b}", "ok", true) : helper__error_answer(err);
    json_object_set_new(answer, "last", json_boolean(last));
    char *text = json_dumps(answer, JSON_COMPACT);
    const bool sent = text != NULL && TEMP_FAILURE_RETRY(send(DAEMON_SOCKET, text, strlen(text), 0)) >= 0;
    free(text);
    json_decref(answer);
    return sent;
}

/* ---- one request ---- */

/* In the request's process. Reports a failure on the pipe `report`. */
_Noreturn static void run_command(const struct confined *map, const struct file_request *request, pid_t parent,
                                  int report)
{
    struct error err = ERROR_INIT;
    struct file_work work = {.in = request->in,
                             .path = helper__text(request->in, "path"),
                             .root = *map,
                             .stream = request->fds[FILE_FD_STREAM],
                             .aside = request->fds[FILE_FD_ASIDE]};
    work.root.folder = request->fds[FILE_FD_ROOT];
    close(DAEMON_SOCKET);
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || getppid() != parent) {
        _exit(1);
    }
    const bool succeeded = file__run(&work, &err) == STATUS_OK;
    _exit(succeeded || write(report, &err, sizeof err) == (ssize_t)sizeof err ? 0 : 1);
}

/* A file system of the container can block forever, so the wait fails when the client or the daemon stops waiting. */
static int wait_for_exit(int pidfd, int stream, struct error *err)
{
    for (int ended_ms = 0; ended_ms <= ENDED_MS_MAX;) {
        struct pollfd fds[] = {{pidfd, POLLIN, 0}, {DAEMON_SOCKET, 0, 0}};
        struct pollfd client = {stream, 0, 0};
        if (poll(fds, 2, WATCH_MS) < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to watch the transfer");
        }
        if (fds[0].revents != 0) {
            return STATUS_OK;
        }
        if (fds[1].revents != 0 || (poll(&client, 1, 0) > 0 && (client.revents & POLLERR) != 0)) {
            break;
        }
        ended_ms += (client.revents & POLLHUP) != 0 ? WATCH_MS : 0;
    }
    return error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted: the file system does not respond");
}

/* Sets *result to the outcome of the command. Fails if its process may still exist. */
static int collect_result(pid_t pid, int stream, int report, struct error *result, struct error *err)
{
    const int pidfd = pidfd_open(pid, 0);
    if (pidfd < 0) {
        return error_errno(err, errno, "Failed to watch the transfer");
    }
    const int status = wait_for_exit(pidfd, stream, err);
    close(pidfd);
    if (status != STATUS_OK) {
        return status;
    }
    int how = 0;
    if (waitpid(pid, &how, 0) < 0) {
        return error_errno(err, errno, "Failed to wait for the transfer");
    }
    if (WIFSIGNALED(how)) {
        error_set(result, STATUS_INTERNAL, "The file helper was killed by signal %d", WTERMSIG(how));
    } else if (WEXITSTATUS(how) != 0 || read(report, result, sizeof *result) < 0) {
        error_set(result, STATUS_INTERNAL, "The file helper exited without a result");
    }
    return STATUS_OK;
}

static int serve_request(const struct confined *map, struct file_request *request, struct error *result,
                         struct error *err)
{
    int report[2];
    if (pipe2(report, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    const pid_t parent = getpid(), pid = fork();
    if (pid == 0) {
        run_command(map, request, parent, report[1]);
    }
    int status = pid < 0 ? error_errno(err, errno, "Failed to fork") : STATUS_OK;
    close(report[1]);
    if (status == STATUS_OK) {
        status = collect_result(pid, request->fds[FILE_FD_STREAM], report[0], result, err);
    }
    close(report[0]);
    return status;
}

/* In the confined child. When it exits, the kernel kills a request's process that is still running. */
static int serve_requests(void *map, struct confined_result *unused, struct error *err)
{
    struct file_request request;
    struct error result = ERROR_INIT;
    while (send_answer((int)result.code, &result, false) && receive_request(&request)) {
        result = (struct error)ERROR_INIT;
        const int status = serve_request(map, &request, &result, err);
        request_free(&request); /* before the answer, after which the daemon may unmount the volume */
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

int helper__serve_files(void)
{
    struct file_request first;
    struct confined_result unused = {0};
    struct error err = ERROR_INIT;
    if (!receive_request(&first)) {
        return 1;
    }
    struct confined map = helper__map(first.in, &err);
    request_free(&first);
    const bool served =
        err.code == STATUS_OK && helper__confined(&map, serve_requests, &map, &unused, &err) == STATUS_OK;
    if (!served) {
        send_answer((int)err.code, &err, true);
    }
    id_ranges_free(&map.ids);
    return served ? 0 : 1;
}
