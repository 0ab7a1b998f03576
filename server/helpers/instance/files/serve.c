/* `serve-files` runs file commands for one container, one after another (serve.h). Starting a program and creating
 * namespaces cost many times as much as writing a small file, so they happen only once.
 *
 * A confined child (../../common/confine.c) receives the requests, passes them to a worker process and watches it. Only
 * the worker enters the container's root directory. It leaves that directory or exits before the daemon gets an answer,
 * so between requests nothing here keeps the container's file systems busy. */
#include "serve.h"

#include "commands.h"
#include "file_work.h"
#include "proto/core/file_name.h"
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
    PARENT_SOCKET = STDIN_FILENO, /* leads to the daemon; in the worker, to the process that watches it */
    WATCH_MS = 1000,
    PROGRESS_BYTES = 1,        /* the size of the worker's message that is not a report */
    SILENT_MS_MAX = 60 * 1000, /* without progress, once the other side has closed the stream */
};

struct file_request {
    struct iovec text; /* JSON; valid until the next request is received */
    int fds[FILE_FDS]; /* absent ones come last and are -1 */
};

union request_rights {
    struct cmsghdr header;
    char space[CMSG_SPACE(FILE_FDS * sizeof(int))];
};

struct file_worker {
    pid_t pid; /* 0 if there is no worker */
    int socket;
};

/* The worker's answer to a request. */
struct worker_report {
    struct error result;
    bool stays; /* it has left the container, and waits for the next request */
};

static void close_fd(int *fd)
{
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
}

static void request_close(struct file_request *request)
{
    for (size_t i = 0; i < FILE_FDS; i++) {
        close_fd(&request->fds[i]);
    }
}

static json_t *request_parse(const struct file_request *request)
{
    return json_loadb(request->text.iov_base, request->text.iov_len, 0, NULL);
}

/* ---- messages ---- */

/* Returns false, with nothing to close, once the other side has closed the socket. */
static bool receive_request(struct file_request *out)
{
    static char text[FILE_MESSAGE_BYTES_MAX];
    union request_rights rights;
    struct iovec part = {text, sizeof text};
    struct msghdr message = {
        .msg_iov = &part, .msg_iovlen = 1, .msg_control = &rights, .msg_controllen = CMSG_LEN(sizeof out->fds)};
    const ssize_t length = TEMP_FAILURE_RETRY(recvmsg(PARENT_SOCKET, &message, MSG_CMSG_CLOEXEC));
    if (length <= 0) {
        return false;
    }
    *out = (struct file_request){.text = {text, (size_t)length}, .fds = {-1, -1, -1}};
    const struct cmsghdr *header = CMSG_FIRSTHDR(&message);
    if (header != NULL && header->cmsg_type == SCM_RIGHTS) {
        memcpy(out->fds, CMSG_DATA(header), header->cmsg_len - CMSG_LEN(0));
    }
    return true;
}

static bool pass_request(const struct file_worker *worker, struct file_request *request)
{
    size_t bytes = 0;
    for (size_t i = 0; i < FILE_FDS && request->fds[i] >= 0; i++) {
        bytes += sizeof(int);
    }
    union request_rights rights = {.space = {0}};
    rights.header = (struct cmsghdr){.cmsg_len = CMSG_LEN(bytes), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
    memcpy(CMSG_DATA(&rights.header), request->fds, bytes);
    const struct msghdr message = {
        .msg_iov = &request->text, .msg_iovlen = 1, .msg_control = &rights, .msg_controllen = CMSG_SPACE(bytes)};
    return sendmsg(worker->socket, &message, MSG_NOSIGNAL | MSG_DONTWAIT) >= 0;
}

/* Returns false if the daemon no longer listens. */
static bool send_answer(int status, const struct error *err, bool last)
{
    json_t *answer = status == STATUS_OK ? json_pack("{s:b}", "ok", true) : helper__error_answer(err);
    json_object_set_new(answer, "last", json_boolean(last));
    char *text = json_dumps(answer, JSON_COMPACT);
    const bool sent = text != NULL && TEMP_FAILURE_RETRY(send(PARENT_SOCKET, text, strlen(text), 0)) >= 0;
    free(text);
    json_decref(answer);
    return sent;
}

/* ---- in the worker ---- */

void file__report_progress(void)
{
    static int64_t reported_ms;
    if (time_mono_ms() - reported_ms >= WATCH_MS) {
        reported_ms = time_mono_ms();
        (void)send(PARENT_SOCKET, "p", PROGRESS_BYTES, MSG_NOSIGNAL | MSG_DONTWAIT); /* the next one may get through */
    }
}

/* Returns whether the process can run another command. */
static bool run_command(const struct confined *map, const struct file_request *request)
{
    json_t *in = request_parse(request);
    char *path = file_name_from_text(helper__text(in, "path"));
    struct file_work work = {.in = in,
                             .path = path,
                             .root = *map,
                             .stream = request->fds[FILE_FD_STREAM],
                             .aside = request->fds[FILE_FD_ASIDE]};
    work.root.folder = request->fds[FILE_FD_ROOT];
    struct worker_report report = {.result = ERROR_INIT};
    if (file__run(&work, &report.result) == STATUS_OK) {
        report = (struct worker_report){.result = ERROR_INIT, .stays = file__leave(&work)};
    }
    free(path);
    json_decref(in);
    return TEMP_FAILURE_RETRY(send(PARENT_SOCKET, &report, sizeof report, MSG_NOSIGNAL)) >= 0 && report.stays;
}

/* The worker inherits its first request. Its socket replaces the daemon's. */
[[noreturn]] static void run_worker(const struct confined *map, struct file_request *request, pid_t parent, int socket)
{
    if (dup2(socket, PARENT_SOCKET) < 0 || prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || getppid() != parent ||
        chdir("/proc/self/fd") < 0) {
        _exit(1);
    }
    while (run_command(map, request) && receive_request(request)) {
    }
    _exit(0);
}

/* ---- watching the worker ---- */

static int worker_start(struct file_worker *worker, const struct confined *map, struct file_request *request,
                        struct error *err)
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    const pid_t parent = getpid(), pid = fork();
    if (pid == 0) {
        close(ends[0]);
        run_worker(map, request, parent, ends[1]);
    }
    const int reason = errno;
    close(ends[1]);
    if (pid < 0) {
        close(ends[0]);
        return error_errno(err, reason, "Failed to fork");
    }
    *worker = (struct file_worker){pid, ends[0]};
    return STATUS_OK;
}

/* For a worker that is idle or has exited, so that this cannot block. Returns its wait status. */
static int worker_reap(struct file_worker *worker)
{
    int how = 0;
    if (worker->pid > 0) {
        close(worker->socket);
        kill(worker->pid, SIGKILL);
        TEMP_FAILURE_RETRY(waitpid(worker->pid, &how, 0));
    }
    *worker = (struct file_worker){0, -1};
    return how;
}

/* A file system of the container can block forever, so the wait fails when the client or the daemon stops waiting. */
static int wait_until_readable(int fd, int stream, struct error *err)
{
    for (int silent_ms = 0; silent_ms <= SILENT_MS_MAX;) {
        struct pollfd fds[] = {{fd, POLLIN, 0}, {PARENT_SOCKET, 0, 0}};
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
        silent_ms += (client.revents & POLLHUP) != 0 ? WATCH_MS : 0;
    }
    return error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted: the file system does not respond");
}

static int wait_for_exit(pid_t pid, int stream, struct error *err)
{
    const int pidfd = pidfd_open(pid, 0);
    if (pidfd < 0) {
        return error_errno(err, errno, "Failed to watch the transfer");
    }
    const int status = wait_until_readable(pidfd, stream, err);
    close(pidfd);
    return status;
}

/* Sets *result to the outcome of the command. Fails if the worker may still be inside the container. */
static int collect_result(struct file_worker *worker, int stream, struct error *result, struct error *err)
{
    struct worker_report report;
    ssize_t size = 0;
    do {
        if (wait_until_readable(worker->socket, stream, err) != STATUS_OK) {
            return (int)err->code;
        }
        size = recv(worker->socket, &report, sizeof report, MSG_DONTWAIT);
    } while (size == PROGRESS_BYTES);
    const bool reported = size == (ssize_t)sizeof report;
    int how = 0;
    if (!reported || !report.stays) {
        if (wait_for_exit(worker->pid, stream, err) != STATUS_OK) {
            return (int)err->code;
        }
        how = worker_reap(worker);
    }
    if (reported) {
        *result = report.result;
    } else if (WIFSIGNALED(how)) {
        error_set(result, STATUS_INTERNAL, "The file helper was killed by signal %d", WTERMSIG(how));
    } else {
        error_set(result, STATUS_INTERNAL, "The file helper exited without a result");
    }
    return STATUS_OK;
}

/* Passing a request fails if the idle worker was killed, or if containers have used up the number of descriptors that
 * their root may have in transit. A new worker needs neither. */
static int serve_request(struct file_worker *worker, const struct confined *map, struct file_request *request,
                         struct error *result, struct error *err)
{
    if (worker->pid == 0 || !pass_request(worker, request)) {
        worker_reap(worker);
        if (worker_start(worker, map, request, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return collect_result(worker, request->fds[FILE_FD_STREAM], result, err);
}

/* In the confined child. When it exits, the kernel kills a worker that is still running. */
static int serve_requests(void *map, struct confined_result *unused, struct error *err)
{
    struct file_worker worker = {0, -1};
    struct file_request request;
    struct error result = ERROR_INIT;
    while (send_answer((int)result.code, &result, false) && receive_request(&request)) {
        const int status = serve_request(&worker, map, &request, &result, err);
        request_close(&request); /* before the answer, after which the daemon may unmount the volume */
        if (status != STATUS_OK) {
            return status;
        }
    }
    worker_reap(&worker);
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
    json_t *in = request_parse(&first);
    struct confined map = helper__map(in, &err);
    json_decref(in);
    request_close(&first);
    const bool served =
        err.code == STATUS_OK && helper__confined(&map, serve_requests, &map, &unused, &err) == STATUS_OK;
    if (!served) {
        send_answer((int)err.code, &err, true);
    }
    id_ranges_free(&map.ids);
    return served ? 0 : 1;
}
