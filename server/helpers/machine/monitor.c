/* QMP. Commands run one at a time, because QEMU gives a passed descriptor to whichever command runs next. A guest may
 * have taken over QEMU, so its messages are bounded, and only parsed JSON is passed on. */
#include "parts.h"
#include "server/helpers/common/command.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { LINE_BYTES_MAX = CONTROL_BYTES_MAX, READ_BYTES = 16 << 10 };

struct command {
    struct command *next;
    char *line;
    size_t sent;
    int fd;                  /* of the supervisor's own command, or -1 */
    struct request *request; /* NULL for the supervisor's own commands, and when the client has left */
    void (*done)(struct supervisor *supervisor, const json_t *result);
};

static struct {
    struct supervisor *supervisor;
    uv_poll_t poll;
    struct buf input;
    struct command *queue; /* the first one is being sent, or awaits its result */
    bool greeted, closed;
} monitor;

static void on_ready(uv_poll_t *poll, int status, int events);

static void send_first(void)
{
    struct command *first = monitor.greeted ? monitor.queue : NULL;
    if (monitor.closed) {
        return;
    }
    if (first != NULL && first->line[first->sent] != '\0') {
        const struct control_message own = {.fds = {first->fd}, .fd_count = first->fd >= 0 ? 1 : 0};
        const struct control_message *in = first->request != NULL ? &first->request->in : &own;
        const ssize_t count =
            control_send_bytes(monitor.supervisor->monitor_fd, first->line + first->sent,
                               strlen(first->line + first->sent), in->fds, first->sent == 0 ? in->fd_count : 0);
        first->sent += count > 0 ? (size_t)count : 0;
    }
    const bool has_more = first != NULL && first->line[first->sent] != '\0';
    uv_poll_start(&monitor.poll, UV_READABLE | (has_more ? UV_WRITABLE : 0), on_ready);
}

static struct command *enqueue(const char *execute, json_t *arguments)
{
    json_t *message = json_pack("{s:s, s:O*}", "execute", execute, "arguments", arguments);
    struct command *command = xcalloc(1, sizeof *command), **end = &monitor.queue;
    command->fd = -1;
    command->line = json_dumps(message, JSON_COMPACT);
    json_decref(message);
    if (command->line == NULL) {
        core_oom();
    }
    while (*end != NULL) {
        end = &(*end)->next;
    }
    *end = command;
    return command;
}

static void remove_command(struct command *command)
{
    struct command **at = &monitor.queue;
    while (*at != command) {
        at = &(*at)->next;
    }
    *at = command->next;
    free(command->line);
    free(command);
}

void monitor__run_with(const char *execute, json_t *arguments,
                       void (*done)(struct supervisor *supervisor, const json_t *result))
{
    enqueue(execute, arguments)->done = done;
    json_decref(arguments);
    send_first();
}

void monitor__run(const char *execute, void (*done)(struct supervisor *supervisor, const json_t *result))
{
    monitor__run_with(execute, NULL, done);
}

void monitor__pass(const char *name, int fd)
{
    json_t *arguments = json_pack("{s:s}", "fdname", name);
    enqueue("getfd", arguments)->fd = fd;
    json_decref(arguments);
    send_first();
}

static void finish_first(const json_t *message)
{
    const struct command first = *monitor.queue;
    json_t *result = json_object_get(message, "return");
    const json_t *failure = json_object_get(message, "error");
    remove_command(monitor.queue);
    if (first.done != NULL) {
        first.done(monitor.supervisor, result);
    } else if (first.request != NULL && result != NULL) {
        request_answer(first.request, json_pack("{s:O}", "result", result));
    } else if (first.request != NULL) {
        struct error err = ERROR_INIT;
        error_set(&err,
                  str_eq(helper__text(failure, "class"), "DeviceNotFound") ? STATUS_NOT_FOUND
                                                                           : STATUS_FAILED_PRECONDITION,
                  "%s", helper__text(failure, "desc"));
        request_fail(first.request, &err);
    }
}

static void handle_line(const char *line, size_t length)
{
    json_t *message = json_loadb(line, length, 0, NULL);
    if (message == NULL) { /* counters may exceed the range of a signed integer */
        message = json_loadb(line, length, JSON_DECODE_INT_AS_REAL, NULL);
    }
    if (json_object_get(message, "QMP") != NULL) {
        monitor.greeted = true;
    } else if (json_object_get(message, "event") != NULL) {
        supervisor__emit(monitor.supervisor, helper__text(message, "event"), json_object_get(message, "data"));
    } else if (monitor.queue != NULL && monitor.queue->sent > 0) {
        finish_first(message);
    }
    json_decref(message);
}

static void close_monitor(void)
{
    monitor.closed = true;
    uv_poll_stop(&monitor.poll);
}

/* Returns whether there may be more to read. */
static bool read_messages(void)
{
    char chunk[READ_BYTES];
    const ssize_t count = read(monitor.supervisor->monitor_fd, chunk, sizeof chunk);
    if (count == 0 || (count < 0 && errno != EAGAIN && errno != EINTR)) {
        close_monitor(); /* QEMU is exiting; the clients see the supervisor exit after it */
        return false;
    }
    buf_add(&monitor.input, chunk, count > 0 ? (size_t)count : 0);
    size_t used = 0;
    for (const char *end; (end = memchr(monitor.input.data + used, '\n', monitor.input.len - used)) != NULL;) {
        const size_t length = (size_t)(end - monitor.input.data) - used;
        handle_line(monitor.input.data + used, length);
        used += length + 1;
    }
    monitor.input.len -= used;
    memmove(monitor.input.data, monitor.input.data + used, monitor.input.len);
    if (monitor.input.len > LINE_BYTES_MAX) {
        close_monitor();
        supervisor__abort(monitor.supervisor, "QEMU sent a message that is too long");
    } else if (monitor.input.len == 0) {
        buf_free(&monitor.input);
    }
    return count > 0 && !monitor.closed;
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
    read_messages();
    send_first();
}

/* A command that was not sent yet must not run after its client has given up. */
static void cancel_command(struct request *request)
{
    struct command *command = request->ud;
    command->request = NULL;
    if (command->sent == 0) {
        remove_command(command);
    }
}

/* {"execute", "arguments"} with optional descriptors; answers {"result"}. */
static void handle_qmp(struct request *request)
{
    const json_t *in = request->in.body;
    power__follow_command(helper__text(in, "execute"));
    struct command *command = enqueue(helper__text(in, "execute"), json_object_get(in, "arguments"));
    command->request = request;
    request->ud = command;
    request->cancelled = cancel_command;
    send_first();
}

static int start(struct supervisor *supervisor, struct error *err)
{
    monitor.supervisor = supervisor;
    if (uv_poll_init(supervisor->loop, &monitor.poll, supervisor->monitor_fd) != 0) {
        return error_set(err, STATUS_INTERNAL, "Failed to watch QEMU's monitor");
    }
    monitor__run("qmp_capabilities", NULL);
    return STATUS_OK;
}

/* The last events say why QEMU has exited. */
static void stop(struct supervisor *supervisor)
{
    while (!monitor.closed && read_messages()) {
    }
}

static const struct supervisor_command commands[] = {{"qmp", handle_qmp}, {NULL, NULL}};

const struct supervisor_module monitor_module = {.commands = commands, .start = start, .stop = stop};
