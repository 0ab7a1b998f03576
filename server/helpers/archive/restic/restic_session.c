/* Runs restic to its end: reads its output, tries the target's keys, waits for locks, and stops it on request.
 *
 * Each session has a host name of its own in its locks. Before it takes one, it notes the repository in its run
 * directory, so that the daemon can remove exactly these locks if restic is killed (server/agent/restic/runs.c). */
#include "restic.h"

#include "served_mount.h"
#include "server/helpers/archive/commands.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    LINE_BYTES_MAX = 1 << 30, /* restic prints a directory, or the list of snapshots, as one line */
    CHECK_MS = 200,
    STOP_MS = 5000,                  /* for restic to remove its lock after a signal */
    SHARED_WAIT_MS = 45 * 60 * 1000, /* the lock of a lost member becomes stale after 30 minutes */
    EXCLUSIVE_WAIT_MS = 6 * 3600000, /* for a gap between backups */
    FIRST_PAUSE_MS = 1000,
    LONGEST_PAUSE_MS = 32000,
};

int restic__open(const json_t *in, struct restic_session *out, struct error *err)
{
    const char *run = helper__text(in, "run"), *name = strrchr(run, '/');
    *out = (struct restic_session){.in = in, .repository = json_object_get(in, "repository"), .guarded = -1};
    arena_init(&out->arena);
    out->keys = helper__text(out->repository, "encryption_keys");
    out->host = arena_printf(&out->arena, "covey-%s", name != NULL ? name + 1 : "");
    out->stream = open(helper__text(in, "stream"), O_WRONLY | O_CLOEXEC);
    out->alive = open(run, O_RDONLY | O_DIRECTORY);
    if (out->stream < 0 || out->alive < 0 || flock(out->alive, LOCK_SH) < 0) {
        return error_errno(err, errno, "Failed to prepare the run of restic");
    }
    return *out->keys != '\0' ? STATUS_OK
                              : error_set(err, STATUS_FAILED_PRECONDITION, "The target has no encryption_key");
}

void restic__close(struct restic_session *session)
{
    close(session->stream);
    close(session->alive);
    arena_clear(&session->arena);
}

void restic__add(struct restic_session *session, struct restic_run *run, const char *const *arguments)
{
    for (; *arguments != NULL; arguments++) {
        run->arguments = arena_grow(&session->arena, run->arguments, run->count, sizeof *arguments);
        run->arguments[run->count++] = *arguments;
    }
}

const char *restic__subtree(struct restic_session *session, const char *path)
{
    return arena_printf(&session->arena, "%s:/%s", helper__text(session->in, "snapshot"), path);
}

const char *restic__include(struct restic_session *session, const char *path)
{
    struct buf pattern = {0};
    for (const char *c = path; *c != '\0'; c++) {
        buf_printf(&pattern, "%s%c", strchr("\\[]*?", *c) != NULL ? "\\" : "", *c);
    }
    const char *argument = arena_printf(&session->arena, "--include=%s", pattern.data);
    buf_free(&pattern);
    return argument;
}

void restic__send(const struct restic_session *session, json_t *message)
{
    char *text = json_dumps(message, JSON_COMPACT);
    if (text != NULL) {
        dprintf(session->stream, "%s\n", text); /* check_wanted() notices a closed pipe */
    }
    free(text);
    json_decref(message);
}

/* ---- one process ---- */

/* Waits up to `ms` for a cancellation. */
static int check_wanted(const struct restic_session *session, int ms, struct error *err)
{
    struct statvfs space;
    if (poll(&(struct pollfd){.fd = session->stream}, 1, ms) > 0) {
        return error_set(err, STATUS_CANCELLED, "restic was interrupted");
    }
    if (session->guarded >= 0 && fstatvfs(session->guarded, &space) == 0 &&
        (int64_t)(space.f_bavail * space.f_frsize) < session->free_bytes_min) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left for the backup; %lld MiB must stay free",
                         (long long)(session->free_bytes_min >> 20));
    }
    return STATUS_OK;
}

int restic__check_wanted(const struct restic_session *session, struct error *err)
{
    return check_wanted(session, 0, err);
}

/* restic repeats nearly every failed request for 15 minutes, and some commands then go on without the file. */
static int check_fault(struct restic_run *run, const struct restic_fault *fault, struct error *err)
{
    const bool counts =
        fault->is_final && !fault->is_of_lock && (run->on_fault == NULL || !run->on_fault(run->ud, fault));
    if (fault->is_final ? !counts || !run->needs_all : !restic_fault_is_lasting(fault)) {
        return STATUS_OK;
    }
    return error_set(
        err, restic_cause_is_lack_of_space(fault->cause) ? STATUS_RESOURCE_EXHAUSTED : STATUS_FAILED_PRECONDITION,
        "restic has failed to %s: %s", fault->action, fault->cause);
}

static int read_message(struct restic_run *run, const char *line, struct error *err)
{
    json_t *message = json_loads(line, 0, NULL);
    const json_t *nested = json_object_get(message, "error");
    const char *text = message == NULL ? line : helper__text(nested != NULL ? nested : message, "message");
    struct restic_fault fault;
    const bool is_fault = restic_fault_parse(text, &fault);
    const bool is_error = !is_fault && (message != NULL ? str_eq(helper__text(message, "message_type"), "error")
                                                        : str_prefix(line, "error"));
    if (!is_error && *text != '\0') {
        snprintf(run->last_message, sizeof run->last_message, "%.*s", (int)strcspn(text, "\n"), text);
    }
    if (is_error && (run->on_error == NULL || !run->on_error(run->ud, text)) && run->errors++ == 0) {
        const char *item = helper__text(message, "item");
        snprintf(run->first_error, sizeof run->first_error, "%s%s%.*s", item, *item != '\0' ? ": " : "",
                 (int)strcspn(text, "\n"), text);
    }
    json_decref(message);
    return is_fault ? check_fault(run, &fault, err) : STATUS_OK;
}

/* Passes on the complete lines. Closes the pipe at its end. */
static int read_lines(struct restic_run *run, struct pollfd *pipe, struct buf *text, bool messages, struct error *err)
{
    char chunk[1 << 16];
    const ssize_t n = read(pipe->fd, chunk, sizeof chunk);
    if (n < 0 && errno == EINTR) {
        return STATUS_OK;
    }
    if (text->len > LINE_BYTES_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "restic has printed more than %d bytes", LINE_BYTES_MAX);
    }
    if (n <= 0) {
        close(pipe->fd);
        pipe->fd = -1;
        chunk[0] = '\n';
    }
    int status = STATUS_OK;
    for (const char *at = chunk, *end = chunk + (n > 0 ? n : 1); at < end;) {
        const char *newline = memchr(at, '\n', (size_t)(end - at));
        buf_add(text, at, (size_t)((newline != NULL ? newline : end) - at));
        if (newline == NULL) {
            break;
        }
        if (text->len > 0 && messages && status == STATUS_OK) {
            status = read_message(run, text->data, err);
        } else if (text->len > 0 && !messages && run->on_output != NULL) {
            run->on_output(run->ud, text->data);
        }
        text->len = 0;
        at = newline + 1;
    }
    return status;
}

static int check_run(const struct restic_session *session, struct restic_run *run, struct error *err)
{
    const int status = run->meanwhile != NULL ? run->meanwhile(run->ud, err) : STATUS_OK;
    run->meanwhile = NULL;
    if (status != STATUS_OK) {
        return status;
    }
    return check_wanted(session, 0, err);
}

/* `pipes` are restic's output and its messages. After a failure, restic gets a moment to remove its lock. */
static int follow(const struct restic_session *session, struct restic_run *run, pid_t pid, struct pollfd pipes[2],
                  struct error *err)
{
    struct buf texts[2] = {{0}, {0}};
    int64_t kill_ms = INT64_MAX;
    int status = STATUS_OK;
    while ((pipes[0].fd >= 0 || pipes[1].fd >= 0) && time_mono_ms() < kill_ms) {
        struct error failure = ERROR_INIT;
        const bool ready = poll(pipes, 2, CHECK_MS) > 0;
        int step = status == STATUS_OK && run->watch != NULL ? run->watch(run->ud, pid, &failure) : STATUS_OK;
        if (step == STATUS_OK) {
            step = check_run(session, run, &failure);
        }
        for (size_t i = 0; i < 2 && ready; i++) {
            if (pipes[i].revents != 0 && read_lines(run, &pipes[i], &texts[i], i == 1, &failure) != STATUS_OK) {
                step = (int)failure.code;
            }
        }
        if (step != STATUS_OK && status == STATUS_OK) {
            status = step;
            *err = failure;
            kill(pid, SIGTERM);
            kill_ms = time_mono_ms() + STOP_MS;
        }
    }
    if (status != STATUS_OK) {
        kill(pid, SIGKILL);
    }
    buf_free(&texts[0]);
    buf_free(&texts[1]);
    return status;
}

static int run_process(struct restic_session *session, struct restic_run *run, int served, struct error *err)
{
    int output[2], messages[2], ended = 0;
    pid_t pid = -1;
    run->errors = 0;
    *run->first_error = *run->last_message = '\0';
    if (pipe2(output, O_CLOEXEC) < 0 || pipe2(messages, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    const struct restic_descriptors fds = {run->outputs_data ? session->stream : output[1], messages[1], served};
    if (restic__start(session, run, fds, &pid, err) != STATUS_OK) {
        return (int)err->code;
    }
    close(output[1]);
    close(messages[1]);
    struct pollfd pipes[2] = {{.fd = output[0], .events = POLLIN}, {.fd = messages[0], .events = POLLIN}};
    const int status = follow(session, run, pid, pipes, err);
    while (waitpid(pid, &ended, 0) < 0 && errno == EINTR) {
    }
    run->exit_code = WIFEXITED(ended) ? WEXITSTATUS(ended) : -WTERMSIG(ended);
    return status;
}

/* The server begins first, so that it does not inherit restic's pipes. */
static int run_once(struct restic_session *session, struct restic_run *run, struct error *err)
{
    struct served_mount served = {.tree = -1};
    int status = run->served != NULL ? served_mount__start(run->served, &served, err) : STATUS_OK;
    if (status == STATUS_OK) {
        status = run_process(session, run, served.tree, err);
    }
    served_mount__stop(&served);
    return status;
}

static int run_with_keys(struct restic_session *session, struct restic_run *run, struct error *err)
{
    for (;;) {
        if (run_once(session, run, err) != STATUS_OK) {
            return (int)err->code;
        }
        const char *next = strchr(session->keys, ',');
        if (run->exit_code != RESTIC_EXIT_WRONG_PASSWORD || next == NULL) {
            return STATUS_OK;
        }
        session->keys = next + 1;
    }
}

int restic__result(const struct restic_run *run, struct error *err)
{
    if (run->exit_code < 0) {
        return error_set(err, STATUS_INTERNAL, "restic was killed by signal %d", -run->exit_code);
    }
    switch (run->exit_code) {
    case 0:
        return STATUS_OK;
    case RESTIC_EXIT_NO_REPOSITORY:
        return error_set(err, STATUS_FAILED_PRECONDITION, "The restic repository is missing");
    case RESTIC_EXIT_LOCKED:
        return error_set(err, STATUS_FAILED_PRECONDITION, "The restic repository has stayed locked: %s",
                         run->last_message);
    case RESTIC_EXIT_WRONG_PASSWORD:
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "No key in encryption_key opens the restic repository. To change the key, set NEW,OLD");
    default:
        break;
    }
    const char *cause = run->errors > 0 ? run->first_error : run->last_message;
    if (strstr(cause, "Unknown blob") != NULL || strstr(cause, "ciphertext verification failed") != NULL) {
        return error_set(err, STATUS_INTERNAL,
                         "Data in the target is damaged, and \"covey backup verify\" names the affected backups; "
                         "restic has failed: %s",
                         cause);
    }
    return error_set(err, restic_cause_is_lack_of_space(cause) ? STATUS_RESOURCE_EXHAUSTED : STATUS_INTERNAL,
                     "restic has failed: %s", cause);
}

/* ---- locks ---- */

/* Removes the locks of this session's host name, and those that are older than 30 minutes. A running restic renews its
 * lock, and stops before that time if it cannot. */
static int remove_stale_locks(struct restic_session *session, struct error *err)
{
    struct restic_run run = {.unlocks = true};
    RESTIC_ADD(session, &run, "unlock", "--json");
    if (run_with_keys(session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run.exit_code == RESTIC_EXIT_NO_REPOSITORY ? STATUS_OK : restic__result(&run, err);
}

/* A shared lock only delays maintenance, so its note need not survive a power loss. */
static int note_lock(struct restic_session *session, enum restic_lock lock, struct error *err)
{
    const char *run = helper__text(session->in, "run"), *path = arena_printf(&session->arena, "%s/locked", run);
    json_t *note = json_pack("{s:s, s:s}", "target", helper__text(session->repository, "target"), "path",
                             helper__text(session->repository, "path"));
    const char *text = json_dumps(note, JSON_COMPACT);
    if (lock == RESTIC_SHARED_LOCK) {
        return json_dump_file(note, path, 0) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to write %s", path);
    }
    if (file_write_atomic(path, text, strlen(text), 0600, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_sync_parent(run, err);
}

int restic__try(struct restic_session *session, struct restic_run *run, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + (run->lock == RESTIC_EXCLUSIVE_LOCK ? EXCLUSIVE_WAIT_MS : SHARED_WAIT_MS);
    if (run->lock != RESTIC_NO_LOCK && note_lock(session, run->lock, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int pause_ms = FIRST_PAUSE_MS;; pause_ms *= pause_ms < LONGEST_PAUSE_MS ? 2 : 1) {
        if (run_with_keys(session, run, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (run->exit_code != RESTIC_EXIT_LOCKED || time_mono_ms() > until_ms) {
            return STATUS_OK;
        }
        restic__send(session, json_pack("{s:b}", "waiting", true));
        const bool unlocks = pause_ms == FIRST_PAUSE_MS || pause_ms == LONGEST_PAUSE_MS;
        if ((unlocks && remove_stale_locks(session, err) != STATUS_OK) ||
            check_wanted(session, pause_ms, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

int restic__run(struct restic_session *session, struct restic_run *run, struct error *err)
{
    if (restic__try(session, run, err) != STATUS_OK) {
        return (int)err->code;
    }
    return restic__result(run, err);
}

/* `restic-unlock`: "run" is the directory of a session that has ended. */
int helper__restic_unlock(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    if (restic__open(in, &session, err) != STATUS_OK) {
        return (int)err->code;
    }
    return remove_stale_locks(&session, err);
}
