/* The supervisor's end of the port of qemu-guest-agent. A command is sent only after the agent has answered a greeting,
 * so none waits in the port for an agent that hangs. The port is read only during a call. */
#include "description.h"
#include "guest.h"
#include "qemu_agent_input.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include <utlist.h>

enum { READ_BYTES = 16 << 10 };

struct qemu_agent_call {
    struct qemu_agent_call *next;
    const struct qemu_agent_command *command;
};

static struct {
    int fd;
    bool present;
    struct qemu_agent_call *queue; /* the first one is under way, or about to be */
    struct qemu_agent_input input;
    uv_poll_t poll;
    uv_timer_t timer;
} port;

static void begin_first(uv_timer_t *timer);

static void remove_first(void)
{
    struct qemu_agent_call *first = port.queue;
    port.queue = first->next;
    free(first);
    buf_free(&port.input.line);
    port.input = (struct qemu_agent_input){0};
    uv_poll_stop(&port.poll);
    uv_timer_stop(&port.timer);
    if (port.queue != NULL) {
        uv_timer_start(&port.timer, begin_first, 0, 0);
    }
}

static void finish_first(const json_t *result, const struct error *err)
{
    guest_call_done *done = port.queue->command->done;
    remove_first();
    done(NULL, result, err);
}

static void fail_first(enum status code, const char *text)
{
    struct error err = ERROR_INIT;
    error_because(&err, port.input.synchronized ? CAUSE_NONE : CAUSE_NOT_CONNECTED, code, "%s", text);
    finish_first(NULL, &err);
}

static void on_timeout(uv_timer_t *timer)
{
    if (supervisor_guest_runs()) {
        fail_first(STATUS_DEADLINE_EXCEEDED, "qemu-guest-agent does not respond");
    }
}

/* Takes `arguments`, which may be NULL. The next delimiter makes the agent drop a message that was cut off. */
static void send_message(const char *prefix, const char *name, json_t *arguments, int64_t timeout_ms)
{
    json_t *message = json_pack("{s:s, s:o*}", "execute", name, "arguments", arguments);
    char *text = json_dumps(message, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    char *line = xasprintf("%s%s\n", prefix, text);
    const bool sent = send(port.fd, line, strlen(line), MSG_DONTWAIT | MSG_NOSIGNAL) == (ssize_t)strlen(line);
    free(line);
    free(text);
    json_decref(message);
    if (sent) {
        uv_timer_start(&port.timer, on_timeout, (uint64_t)timeout_ms, (uint64_t)timeout_ms);
    } else {
        fail_first(STATUS_UNAVAILABLE, "qemu-guest-agent does not read its port");
    }
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    const struct qemu_agent_command *command = port.queue->command;
    struct error err = ERROR_INIT;
    json_t *result = NULL;
    char chunk[READ_BYTES];
    const ssize_t count = read(port.fd, chunk, sizeof chunk);
    if (count == 0 || (count < 0 && errno != EAGAIN && errno != EINTR)) { /* QEMU is exiting */
        port.present = false;
        fail_first(STATUS_UNAVAILABLE, "The virtual machine has stopped");
        return;
    }
    switch (qemu_agent_input__add(&port.input, chunk, count > 0 ? (size_t)count : 0, &result, &err)) {
    case QEMU_AGENT_SYNCHRONIZED:
        send_message("", command->name, command->make_arguments != NULL ? command->make_arguments() : NULL,
                     command->timeout_ms);
        break;
    case QEMU_AGENT_ANSWERED:
        finish_first(result, &err);
        json_decref(result);
        break;
    case QEMU_AGENT_INCOMPLETE:
        break;
    }
}

static void begin_first(uv_timer_t *timer)
{
    if (!port.present) {
        fail_first(STATUS_UNAVAILABLE, "qemu-guest-agent is not running");
        return;
    }
    port.input.number = random_u32();
    uv_poll_start(&port.poll, UV_READABLE, on_readable);
    send_message(QEMU_AGENT_DELIMITER, "guest-sync-delimited", json_pack("{s:I}", "id", (json_int_t)port.input.number),
                 GUEST_GREETING_MS_MAX);
}

bool qemu_agent__is_present(void)
{
    return port.present;
}

struct qemu_agent_call *qemu_agent__call(const struct qemu_agent_command *command)
{
    struct qemu_agent_call *call = xcalloc(1, sizeof *call);
    call->command = command;
    LL_APPEND(port.queue, call);
    if (port.queue == call) {
        uv_timer_start(&port.timer, begin_first, 0, 0);
    }
    return call;
}

void qemu_agent__cancel(struct qemu_agent_call **call)
{
    if (*call != NULL && *call == port.queue) {
        remove_first();
    } else if (*call != NULL) {
        LL_DELETE(port.queue, *call);
        free(*call);
    }
    *call = NULL;
}

/* A machine that continues from a state reports its open ports too. */
static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    const bool changed =
        str_eq(name, "VSERPORT_CHANGE") && str_eq(helper__text(data, "id"), DESCRIPTION_QEMU_AGENT_PORT_ID);
    if (!changed && !str_eq(name, "RESET")) {
        return;
    }
    port.present = changed && json_is_true(json_object_get(data, "open"));
    if (port.present) {
        guest_freeze__follow_qemu_agent();
        guest_clock__follow_agents();
    } else if (port.queue != NULL) {
        fail_first(STATUS_UNAVAILABLE, "qemu-guest-agent has stopped");
    }
}

static int start(struct supervisor *supervisor, struct error *err)
{
    port.fd = supervisor->qemu_agent_fd;
    if (uv_poll_init(supervisor->loop, &port.poll, port.fd) != 0) {
        return error_set(err, STATUS_INTERNAL, "Failed to watch the port of qemu-guest-agent");
    }
    uv_timer_init(supervisor->loop, &port.timer);
    return STATUS_OK;
}

const struct supervisor_module qemu_agent_module = {.start = start, .event = on_event};
