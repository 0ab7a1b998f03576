/* See runner.h. */
#include "runner.h"
#include "proto/core/program.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    WATCH_MS = 100,      /* between checks that the caller is still waiting */
    KILL_WAIT_MS = 5000, /* for a killed process to exit */
};

struct child {
    pid_t pid;
    int socket;
    int64_t deadline_ms;
    const struct scriptlet_run *run;
    uint32_t len; /* the length of the last received frame */
    char frame[CHILD_FRAME_BYTES_MAX + 1];
};

/* ---- the limit on concurrent children ---- */

static struct {
    pthread_mutex_t lock; /* protects the other fields */
    pthread_cond_t ended;
    pthread_once_t once;
    unsigned running;
} children = {.lock = PTHREAD_MUTEX_INITIALIZER, .once = PTHREAD_ONCE_INIT};

static void init_condition(void)
{
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&children.ended, &monotonic);
    pthread_condattr_destroy(&monotonic);
}

static bool is_abandoned(const struct scriptlet_run *run)
{
    return run != NULL && run->gone != NULL && run->gone(run->payload);
}

static int report_abandoned(struct error *err)
{
    return error_set(err, STATUS_CANCELLED, "the request was cancelled");
}

/* Waits at most RUNNER_QUEUE_MS for a free slot. `run` may be NULL. */
static int acquire_slot(const struct scriptlet_run *run, struct error *err)
{
    const int64_t until = time_mono_ms() + RUNNER_QUEUE_MS;
    bool room = false;
    pthread_once(&children.once, init_condition);
    while (!room && time_mono_ms() < until) {
        struct timespec pause;
        if (is_abandoned(run)) {
            return report_abandoned(err);
        }
        time_deadline(&pause, WATCH_MS);
        pthread_mutex_lock(&children.lock);
        if (children.running == RUNNER_CHILDREN_MAX) {
            pthread_cond_timedwait(&children.ended, &children.lock, &pause);
        }
        room = children.running < RUNNER_CHILDREN_MAX;
        children.running += room;
        pthread_mutex_unlock(&children.lock);
    }
    return room ? STATUS_OK
                : error_set(err, STATUS_RESOURCE_EXHAUSTED, "%d scriptlets are already running", RUNNER_CHILDREN_MAX);
}

static void release_slot(void)
{
    pthread_mutex_lock(&children.lock);
    children.running--;
    pthread_cond_signal(&children.ended);
    pthread_mutex_unlock(&children.lock);
}

/* ---- the process ---- */

/* Returns $COVEY_SCRIPTLET if it is set, or else the installed program. The caller frees it. */
static char *find_program(struct error *err)
{
    const char *given = getenv("COVEY_SCRIPTLET");
    return str_empty(given) ? program_find("covey-scriptlet", err) : xstrdup(given);
}

/* The child gets the socket and no other descriptor. */
static int start_program(const char *path, struct child *child, struct error *err)
{
    static const char *const argv[] = {"covey-scriptlet", SCRIPTLET_SERVE, NULL};
    static const char *const environment[] = {"LC_ALL=C", NULL};
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to start a scriptlet");
    }
    const int fds[] = {ends[1], PROGRAM_FD_NULL, PROGRAM_FD_NULL};
    const struct program program = {
        .path = path, .argv = argv, .env = environment, .fds = fds, .fd_count = 3, .isolated = true};
    const int failure = fcntl(ends[0], F_SETFL, O_NONBLOCK) < 0 ? errno : program_start(&program, &child->pid);
    close(ends[1]);
    if (failure != 0) {
        close(ends[0]);
        return error_errno(err, failure, "Failed to run %s", path);
    }
    child->socket = ends[0];
    return STATUS_OK;
}

static int start_child(struct child *child, struct error *err)
{
    char *path = find_program(err);
    if (path == NULL) {
        /* FAILED_PRECONDITION would tell the caller that the scriptlet's text is invalid. */
        err->code = STATUS_NOT_FOUND;
        return STATUS_NOT_FOUND;
    }
    const int status = start_program(path, child, err);
    free(path);
    return status;
}

/* Kills the child if it is still running, and returns its wait status. */
static int stop_child(struct child *child)
{
    int status = 0;
    int pidfd = pidfd_open(child->pid, 0);
    close(child->socket);
    kill(child->pid, SIGKILL);
    struct pollfd gone = {.fd = pidfd, .events = POLLIN};
    if (pidfd >= 0 && poll(&gone, 1, KILL_WAIT_MS) == 0) {
        log_warn("scriptlet.stuck", "pid=%d text=\"it was killed but has not exited\"", (int)child->pid);
    }
    waitpid(child->pid, &status, pidfd >= 0 ? WNOHANG : 0);
    if (pidfd >= 0) {
        close(pidfd);
    }
    return status;
}

/* ---- frames ---- */

/* Fails if the deadline has passed or the caller has stopped waiting. */
static int check_time(const struct child *child, struct error *err)
{
    if (time_mono_ms() >= child->deadline_ms) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to run: timeout");
    }
    return is_abandoned(child->run) ? report_abandoned(err) : STATUS_OK;
}

/* Waits until the socket is ready for `events`. */
static int wait_for_socket(const struct child *child, short events, struct error *err)
{
    struct pollfd ready = {.fd = child->socket, .events = events};
    do {
        if (check_time(child, err) != STATUS_OK) {
            return (int)err->code;
        }
    } while (poll(&ready, 1, WATCH_MS) <= 0);
    return STATUS_OK;
}

static int report_exit(struct error *err)
{
    return error_set(err, STATUS_INTERNAL, "The process that runs the scriptlet ended unexpectedly");
}

static int send_bytes(const struct child *child, const void *bytes, size_t len, struct error *err)
{
    const char *at = bytes;
    while (len > 0) {
        ssize_t sent = send(child->socket, at, len, MSG_NOSIGNAL);
        if (sent >= 0) {
            at += sent;
            len -= (size_t)sent;
        } else if (errno != EAGAIN && errno != EINTR) {
            return report_exit(err);
        } else if (wait_for_socket(child, POLLOUT, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* `frame` begins with space for the length. */
static int send_frame(const struct child *child, struct buf *frame, struct error *err)
{
    if (frame->len > FRAME_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "out of memory");
    }
    uint32_t len = (uint32_t)(frame->len - sizeof(len));
    memcpy(frame->data, &len, sizeof(len));
    return send_bytes(child, frame->data, frame->len, err);
}

static void frame_begin(struct buf *frame, enum scriptlet_frame kind)
{
    const char head[] = {0, 0, 0, 0, (char)kind};
    buf_add(frame, head, sizeof(head));
}

static int receive_bytes(const struct child *child, void *out, size_t len, struct error *err)
{
    char *at = out;
    while (len > 0) {
        ssize_t got = recv(child->socket, at, len, 0);
        if (got > 0) {
            at += got;
            len -= (size_t)got;
        } else if (got == 0 || (errno != EAGAIN && errno != EINTR)) {
            return report_exit(err);
        } else if (wait_for_socket(child, POLLIN, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int report_malformed(struct error *err)
{
    return error_set(err, STATUS_INTERNAL, "The process that runs the scriptlet sent an invalid message");
}

/* A frame has at least a kind and one more byte. A null byte is added after it. */
static int receive_frame(struct child *child, struct error *err)
{
    /* Check here too, because a child that sends continuously never causes a wait. */
    if (check_time(child, err) != STATUS_OK ||
        receive_bytes(child, &child->len, sizeof(child->len), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (child->len < 2 || child->len > CHILD_FRAME_BYTES_MAX) {
        return report_malformed(err);
    }
    child->frame[child->len] = '\0';
    return receive_bytes(child, child->frame, child->len, err);
}

/* Returns the string at *at, or "" at the end, and advances *at. A faulty child's strings need not be UTF-8. */
static const char *next_text(const struct child *child, size_t *at)
{
    const char *text = child->frame + (*at < child->len ? *at : child->len);
    *at += strlen(text) + 1;
    return utf8_valid(text, strlen(text)) ? text : "(no UTF-8)";
}

/* ---- the conversation ---- */

static int answer_question(struct child *child, struct error *err)
{
    struct scriptlet_argument arguments[FUNCTION_PARAMETERS_MAX] = {0};
    const unsigned function = (unsigned char)child->frame[1];
    struct error refusal = ERROR_INIT;
    struct buf frame = {0};
    size_t at = 2;
    if (function >= SCRIPTLET_FUNCTIONS) {
        return report_malformed(err);
    }
    for (size_t i = 0; scriptlet_functions[function].parameters[i].name != NULL; i++) {
        arguments[i].given = at < child->len ? (enum scriptlet_given)child->frame[at++] : GIVEN_NOT;
        arguments[i].text = next_text(child, &at);
    }
    frame_begin(&frame, FRAME_ANSWER);
    /* The interpreter checks its clock only at intervals, so a scriptlet that keeps calling functions is stopped here.
     */
    const bool over = time_mono_ms() >= child->deadline_ms - RUNNER_SLACK_MS;
    int refused = over ? error_set(&refusal, STATUS_INVALID_ARGUMENT, "timeout")
                       : child->run->answer(child->run->payload, function, arguments, &frame, &refusal);
    if (refused != STATUS_OK) {
        buf_free(&frame);
        frame_begin(&frame, FRAME_REFUSAL);
        buf_add(&frame, refusal.text, strlen(refusal.text) + 1);
    }
    int status = send_frame(child, &frame, err);
    buf_free(&frame);
    return status;
}

static void handle_line(const struct child *child, size_t *lines)
{
    size_t at = 2;
    const unsigned char level = (unsigned char)child->frame[1];
    if ((*lines)++ < RUNNER_LOG_LINES_MAX && level <= LEVEL_ERROR && child->run->line != NULL) {
        child->run->line(child->run->payload, level, next_text(child, &at));
    }
}

static int handle_end(const struct child *child, char **where, struct error *err)
{
    size_t at = 2;
    const char *text = next_text(child, &at);
    switch (child->frame[1]) {
    case END_DONE:
        return STATUS_OK;
    case END_REFUSED:
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", text);
    case END_RETURNED:
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed with unexpected return value: %s", text);
    case END_FAILED:
        if (where != NULL) {
            *where = xstrdup(next_text(child, &at));
        }
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to run: %s", text);
    default:
        return report_malformed(err);
    }
}

static int exchange_frames(struct child *child, struct buf *request, char **where, struct error *err)
{
    size_t lines = 0;
    int status = send_frame(child, request, err);
    while (status == STATUS_OK && (status = receive_frame(child, err)) == STATUS_OK) {
        if (child->frame[0] == FRAME_END) {
            status = handle_end(child, where, err);
            break;
        }
        if (child->run == NULL || (child->frame[0] != FRAME_LINE && child->frame[0] != FRAME_QUESTION)) {
            /* a check ignores what the top level prints */
            status = child->frame[0] == FRAME_LINE ? STATUS_OK : report_malformed(err);
        } else if (child->frame[0] == FRAME_LINE) {
            handle_line(child, &lines);
        } else {
            status = answer_question(child, err);
        }
    }
    if (lines > RUNNER_LOG_LINES_MAX && child->run != NULL && child->run->line != NULL) {
        char text[64];
        snprintf(text, sizeof(text), "%zu more lines were dropped", lines - RUNNER_LOG_LINES_MAX);
        child->run->line(child->run->payload, LEVEL_WARN, text);
    }
    return status;
}

/* Starts a child for this request. */
static int run_in_child(const struct scriptlet_run *run, unsigned time_ms, struct buf *request, char **where,
                        struct error *err)
{
    struct child *child = xcalloc(1, sizeof(*child));
    int status = acquire_slot(run, err);
    if (status != STATUS_OK) {
        free(child);
        return status;
    }
    child->run = run;
    child->deadline_ms = time_mono_ms() + time_ms + RUNNER_SLACK_MS;
    status = start_child(child, err);
    if (status == STATUS_OK) {
        status = exchange_frames(child, request, where, err);
        int how = stop_child(child);
        if (status == STATUS_INTERNAL) {
            log_error("scriptlet.child", "signal=%d exit=%d error=\"%s\"", WIFSIGNALED(how) ? WTERMSIG(how) : 0,
                      WIFEXITED(how) ? WEXITSTATUS(how) : 0, err->text);
        }
    }
    release_slot();
    free(child);
    return status;
}

static int check_length(const char *source, struct error *err)
{
    return strlen(source) <= SCRIPTLET_SOURCE_BYTES_MAX
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The scriptlet is longer than %d bytes",
                           SCRIPTLET_SOURCE_BYTES_MAX);
}

int scriptlet_run(const struct scriptlet_run *run, char **where, struct error *err)
{
    const uint32_t time_ms = run->time_ms != 0 ? run->time_ms : RUNNER_TIME_MS;
    struct buf request = {0};
    if (where != NULL) {
        *where = NULL;
    }
    if (check_length(run->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    frame_begin(&request, FRAME_RUN);
    buf_add(&request, &time_ms, sizeof(time_ms));
    buf_add(&request, run->source, strlen(run->source) + 1);
    buf_add(&request, run->arguments->data, run->arguments->len);
    int status = run_in_child(run, time_ms, &request, where, err);
    buf_free(&request);
    return status;
}

int scriptlet_check(const char *source, struct error *err)
{
    struct buf request = {0};
    if (check_length(source, err) != STATUS_OK) {
        return (int)err->code;
    }
    frame_begin(&request, FRAME_CHECK);
    buf_add(&request, source, strlen(source) + 1);
    int status = run_in_child(NULL, RUNNER_TIME_MS, &request, NULL, err);
    buf_free(&request);
    return status;
}
