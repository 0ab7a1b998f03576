/* See runner.h. */
#include "runner.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    WATCH_MS = 100,      /* between two looks whether anybody still waits */
    KILL_WAIT_MS = 5000, /* for a killed process to be gone */
};

struct child {
    pid_t pid;
    int socket;
    int64_t deadline_ms;
    const struct scriptlet_run *run;
    uint32_t len; /* of the frame that was received last */
    char frame[CHILD_FRAME_BYTES_MAX + 1];
};

/* ---- how many ---- */

static struct {
    pthread_mutex_t lock; /* protects the rest */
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

static int abandoned(struct error *err)
{
    return error_set(err, STATUS_CANCELLED, "nobody waits for it any more");
}

/* Waits for room, at most RUNNER_QUEUE_MS. `run` may be NULL. */
static int enter(const struct scriptlet_run *run, struct error *err)
{
    const int64_t until = time_mono_ms() + RUNNER_QUEUE_MS;
    bool room = false;
    pthread_once(&children.once, init_condition);
    while (!room && time_mono_ms() < until) {
        struct timespec pause;
        if (is_abandoned(run)) {
            return abandoned(err);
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
                : error_set(err, STATUS_RESOURCE_EXHAUSTED, "%d scriptlets are running already", RUNNER_CHILDREN_MAX);
}

static void leave(void)
{
    pthread_mutex_lock(&children.lock);
    children.running--;
    pthread_cond_signal(&children.ended);
    pthread_mutex_unlock(&children.lock);
}

/* ---- the process ---- */

/* Beside the daemon, or where $COVEY_SCRIPTLET says. */
static void find_program(char *path, size_t size)
{
    const char *given = getenv("COVEY_SCRIPTLET");
    if (!str_empty(given)) {
        snprintf(path, size, "%s", given);
        return;
    }
    ssize_t len = readlink("/proc/self/exe", path, size - 1);
    path[len > 0 ? len : 0] = '\0';
    char *slash = strrchr(path, '/');
    size_t folder = slash != NULL ? (size_t)(slash - path) : 0;
    snprintf(path + folder, size - folder, "/covey-scriptlet");
}

/* 0 or an errno. The child has the socket and nothing else. */
static int spawn(const char *path, int socket, pid_t *pid)
{
    char *const argv[] = {"covey-scriptlet", SCRIPTLET_SERVE, NULL};
    char *const environment[] = {"LC_ALL=C", NULL};
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t none, all;
    sigemptyset(&none);
    sigfillset(&all);
    int status = posix_spawn_file_actions_init(&actions);
    if (status != 0) {
        return status;
    }
    status = posix_spawnattr_init(&attributes);
    if (status != 0) {
        posix_spawn_file_actions_destroy(&actions);
        return status;
    }
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
    posix_spawnattr_setsigmask(&attributes, &none);
    posix_spawnattr_setsigdefault(&attributes, &all);
    if ((status = posix_spawn_file_actions_adddup2(&actions, socket, STDIN_FILENO)) == 0 &&
        (status = posix_spawn_file_actions_addopen(&actions, STDOUT_FILENO, "/dev/null", O_WRONLY, 0)) == 0 &&
        (status = posix_spawn_file_actions_addopen(&actions, STDERR_FILENO, "/dev/null", O_WRONLY, 0)) == 0 &&
        (status = posix_spawn_file_actions_addclosefrom_np(&actions, STDERR_FILENO + 1)) == 0) {
        status = posix_spawn(pid, path, &actions, &attributes, argv, environment);
    }
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&actions);
    return status;
}

static int start(struct child *child, struct error *err)
{
    char path[4096];
    int ends[2];
    find_program(path, sizeof(path));
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to start a scriptlet");
    }
    int status = fcntl(ends[0], F_SETFL, O_NONBLOCK) < 0 ? errno : spawn(path, ends[1], &child->pid);
    close(ends[1]);
    child->socket = ends[0];
    if (status == 0) {
        return STATUS_OK;
    }
    close(ends[0]);
    return error_errno(err, status, "Failed to run %s", path);
}

/* Kills it, if it is still there; what waitpid() said of it. */
static int stop(struct child *child)
{
    int status = 0;
    int pidfd = pidfd_open(child->pid, 0);
    close(child->socket);
    kill(child->pid, SIGKILL);
    struct pollfd gone = {.fd = pidfd, .events = POLLIN};
    if (pidfd >= 0 && poll(&gone, 1, KILL_WAIT_MS) == 0) {
        log_warn("scriptlet.stuck", "pid=%d text=\"killed but not gone\"", (int)child->pid);
    }
    waitpid(child->pid, &status, pidfd >= 0 ? WNOHANG : 0);
    if (pidfd >= 0) {
        close(pidfd);
    }
    return status;
}

/* ---- frames ---- */

/* Whether it is to go on. */
static int check_time(const struct child *child, struct error *err)
{
    if (time_mono_ms() >= child->deadline_ms) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to run: timeout");
    }
    return is_abandoned(child->run) ? abandoned(err) : STATUS_OK;
}

/* Until the socket is ready for `events`. */
static int await(const struct child *child, short events, struct error *err)
{
    struct pollfd ready = {.fd = child->socket, .events = events};
    do {
        if (check_time(child, err) != STATUS_OK) {
            return (int)err->code;
        }
    } while (poll(&ready, 1, WATCH_MS) <= 0);
    return STATUS_OK;
}

static int ended(struct error *err)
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
            return ended(err);
        } else if (await(child, POLLOUT, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* `frame` begins with room for the length. */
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
            return ended(err);
        } else if (await(child, POLLIN, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int malformed(struct error *err)
{
    return error_set(err, STATUS_INTERNAL, "The process that runs the scriptlet sent what it must not send");
}

/* At least a kind and one more byte; a 0 stands behind its end. */
static int receive_frame(struct child *child, struct error *err)
{
    /* One that sends all the time is never waited for. */
    if (check_time(child, err) != STATUS_OK ||
        receive_bytes(child, &child->len, sizeof(child->len), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (child->len < 2 || child->len > CHILD_FRAME_BYTES_MAX) {
        return malformed(err);
    }
    child->frame[child->len] = '\0';
    return receive_bytes(child, child->frame, child->len, err);
}

/* The text at *at, which moves behind it; "" behind the end. Texts of a broken child need not be UTF-8. */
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
        return malformed(err);
    }
    for (size_t i = 0; scriptlet_functions[function].parameters[i].name != NULL; i++) {
        arguments[i].given = at < child->len ? (enum scriptlet_given)child->frame[at++] : GIVEN_NOT;
        arguments[i].text = next_text(child, &at);
    }
    frame_begin(&frame, FRAME_ANSWER);
    /* The interpreter looks at its clock now and then; one that asks all the time hears it here. */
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

static void take_line(const struct child *child, size_t *lines)
{
    size_t at = 2;
    const unsigned char level = (unsigned char)child->frame[1];
    if ((*lines)++ < RUNNER_LOG_LINES_MAX && level <= LEVEL_ERROR && child->run->line != NULL) {
        child->run->line(child->run->payload, level, next_text(child, &at));
    }
}

static int take_end(const struct child *child, char **where, struct error *err)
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
        return malformed(err);
    }
}

static int converse(struct child *child, struct buf *request, char **where, struct error *err)
{
    size_t lines = 0;
    int status = send_frame(child, request, err);
    while (status == STATUS_OK && (status = receive_frame(child, err)) == STATUS_OK) {
        if (child->frame[0] == FRAME_END) {
            status = take_end(child, where, err);
            break;
        }
        if (child->run == NULL || (child->frame[0] != FRAME_LINE && child->frame[0] != FRAME_QUESTION)) {
            status = child->frame[0] == FRAME_LINE ? STATUS_OK : malformed(err); /* a check: what top levels print */
        } else if (child->frame[0] == FRAME_LINE) {
            take_line(child, &lines);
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
static int perform(const struct scriptlet_run *run, unsigned time_ms, struct buf *request, char **where,
                   struct error *err)
{
    struct child *child = xcalloc(1, sizeof(*child));
    int status = enter(run, err);
    if (status != STATUS_OK) {
        free(child);
        return status;
    }
    child->run = run;
    child->deadline_ms = time_mono_ms() + time_ms + RUNNER_SLACK_MS;
    status = start(child, err);
    if (status == STATUS_OK) {
        status = converse(child, request, where, err);
        int how = stop(child);
        if (status == STATUS_INTERNAL) {
            log_error("scriptlet.child", "signal=%d exit=%d error=\"%s\"", WIFSIGNALED(how) ? WTERMSIG(how) : 0,
                      WIFEXITED(how) ? WEXITSTATUS(how) : 0, err->text);
        }
    }
    leave();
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
    int status = perform(run, time_ms, &request, where, err);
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
    int status = perform(NULL, RUNNER_TIME_MS, &request, NULL, err);
    buf_free(&request);
    return status;
}
