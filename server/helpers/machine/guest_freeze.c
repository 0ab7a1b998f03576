/* Freezes the guest's file systems for as long as the daemon holds a lease (GUEST_COMMAND_HOLD), and at most for
 * FROZEN_MS_MAX. covey's agent is preferred, and thaws when its stream ends. qemu-guest-agent needs a command for that,
 * which is repeated until it has answered. */
#include "guest.h"
#include "parts.h"
#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    FROZEN_MS_MAX = AGENT_FROZEN_MS_MAX / 2,
    THAW_MS_MAX = 60 * 1000,
    THAW_AGAIN_MS = 2000,
    LINE_BYTES_MAX = 16 << 10,
};

struct watched_socket {
    uv_poll_t poll;
    int fd;
};

static struct {
    struct supervisor *supervisor;
    enum { PHASE_IDLE, PHASE_FREEZING, PHASE_FROZEN, PHASE_THAWING } phase;
    bool by_qemu_agent;
    struct request *request; /* waits for the end of PHASE_FREEZING */
    struct watched_socket *lease;
    bool released; /* the lease is no longer read, and is closed when the guest has thawed */
    uv_timer_t timer;

    struct watched_socket *stream; /* of SERVICE_FREEZE */
    struct lines lines;
    bool accepted, accepts_sysrq;
    bool may_be_frozen; /* the agent has accepted the call in this boot, and has not answered it */

    struct qemu_agent_call *qemu_call, *status_call;
} hold;

static void begin_thaw(void);

/* ---- sockets ---- */

static void free_socket(uv_handle_t *handle)
{
    struct watched_socket *socket = handle->data;
    close(socket->fd);
    free(socket);
}

/* Takes `fd`. Returns NULL after a failure. */
static struct watched_socket *watch_socket(int fd, uv_poll_cb on_readable)
{
    struct watched_socket *socket = xcalloc(1, sizeof *socket);
    if (uv_poll_init(hold.supervisor->loop, &socket->poll, fd) != 0) {
        close(fd);
        free(socket);
        return NULL;
    }
    socket->fd = fd;
    socket->poll.data = socket;
    uv_poll_start(&socket->poll, UV_READABLE, on_readable);
    return socket;
}

static void close_socket(struct watched_socket **socket)
{
    if (*socket != NULL) {
        uv_close((uv_handle_t *)&(*socket)->poll, free_socket);
    }
    *socket = NULL;
}

/* ---- the phases ---- */

/* `reason` is NULL if the guest is frozen. */
static void answer_request(const char *reason)
{
    if (hold.request != NULL) {
        request_answer(hold.request, json_pack("{s:b, s:s*}", "frozen", reason == NULL, "reason", reason));
        hold.request = NULL;
    }
}

/* A byte on the lease tells the daemon that the freeze has not lasted. */
static void report_lapse(void)
{
    if (hold.lease != NULL) {
        (void)send(hold.lease->fd, "", 1, MSG_DONTWAIT | MSG_NOSIGNAL); /* a daemon that has died needs no report */
    }
}

static void report_early_end(void)
{
    if (hold.phase == PHASE_FROZEN && !hold.released) {
        report_lapse();
    }
}

static void enter_idle(void)
{
    report_early_end();
    hold.phase = PHASE_IDLE;
    uv_timer_stop(&hold.timer);
    if (hold.released) {
        close_socket(&hold.lease);
    }
    if (hold.by_qemu_agent) {
        hold.by_qemu_agent = false;
        guest_clock__follow_agents();
    }
}

static void on_frozen_too_long(uv_timer_t *timer)
{
    if (supervisor_guest_runs()) {
        begin_thaw();
    }
}

static void enter_frozen(void)
{
    hold.phase = PHASE_FROZEN;
    uv_timer_start(&hold.timer, on_frozen_too_long, FROZEN_MS_MAX, FROZEN_MS_MAX);
    answer_request(NULL);
    if (hold.released) {
        begin_thaw();
    }
}

/* ---- qemu-guest-agent ---- */

static void thaw_by_qemu_agent(uv_timer_t *timer);

/* Windows holds writes for only ten seconds, and reports that as an error of the thaw. An agent that thaws no file
 * system has not kept them frozen either. */
static void on_qemu_thaw(void *ud, const json_t *answer, const struct error *err)
{
    hold.qemu_call = NULL;
    if (answer != NULL || err->code == STATUS_FAILED_PRECONDITION) {
        if (json_integer_value(answer) <= 0 && hold.released) {
            report_lapse();
        }
        enter_idle();
    } else if (qemu_agent__is_present()) { /* otherwise when it is back */
        uv_timer_start(&hold.timer, thaw_by_qemu_agent, THAW_AGAIN_MS, 0);
    }
}

static void thaw_by_qemu_agent(uv_timer_t *timer)
{
    static const struct qemu_agent_command thaw = {"guest-fsfreeze-thaw", NULL, THAW_MS_MAX, on_qemu_thaw};
    if (hold.qemu_call == NULL) {
        hold.qemu_call = qemu_agent__call(&thaw);
    }
}

static void on_qemu_freeze(void *ud, const json_t *answer, const struct error *err)
{
    hold.qemu_call = NULL;
    if (json_is_integer(answer) && json_integer_value(answer) > 0) {
        enter_frozen();
        return;
    }
    answer_request(answer != NULL ? "qemu-guest-agent has found no file system to freeze" : err->text);
    if (err->cause == CAUSE_NOT_CONNECTED) {
        enter_idle();
    } else {
        begin_thaw();
    }
}

/* `otherwise` says why covey's agent is not used. */
static void freeze_by_qemu_agent(const char *otherwise)
{
    static const struct qemu_agent_command freeze = {"guest-fsfreeze-freeze", NULL, GUEST_FREEZE_MS_MAX,
                                                     on_qemu_freeze};
    if (!qemu_agent__is_present() || hold.released) {
        answer_request(otherwise);
        enter_idle();
        return;
    }
    uv_timer_stop(&hold.timer);
    hold.phase = PHASE_FREEZING;
    hold.by_qemu_agent = true;
    hold.qemu_call = qemu_agent__call(&freeze);
}

/* The agent keeps its state in a file, and so believes itself frozen after a restart, or on a restored disk. */
static void on_qemu_status(void *ud, const json_t *answer, const struct error *err)
{
    hold.status_call = NULL;
    if (hold.phase == PHASE_IDLE && str_eq(json_string_value(answer), "frozen")) {
        hold.by_qemu_agent = true;
        begin_thaw();
    }
}

void guest_freeze__follow_qemu_agent(void)
{
    static const struct qemu_agent_command status = {"guest-fsfreeze-status", NULL, THAW_MS_MAX, on_qemu_status};
    if (hold.by_qemu_agent && hold.phase == PHASE_THAWING) {
        thaw_by_qemu_agent(NULL);
    } else if (hold.status_call == NULL) {
        hold.status_call = qemu_agent__call(&status);
    }
}

bool guest_freeze__occupies_qemu_agent(void)
{
    return hold.by_qemu_agent;
}

/* ---- covey's agent ---- */

static void end_stream(const char *reason)
{
    close_socket(&hold.stream);
    buf_free(&hold.lines.text);
    if (!hold.accepted && hold.phase == PHASE_FREEZING) {
        freeze_by_qemu_agent(reason);
        return;
    }
    answer_request(reason);
    enter_idle();
    if (hold.may_be_frozen) {
        hold.may_be_frozen = false;
        guest_thaw__begin(hold.accepts_sysrq);
    }
}

static void on_freeze_too_slow(uv_timer_t *timer)
{
    if (supervisor_guest_runs() && !hold.accepted) {
        end_stream(GUEST_SILENT);
    } else if (supervisor_guest_runs()) {
        answer_request("The guest has not frozen its file systems in time");
        begin_thaw();
    }
}

static void follow_line(const json_t *line)
{
    struct error err = ERROR_INIT;
    if (!hold.accepted && json_object_get(line, "accepted") != NULL) {
        hold.accepted = hold.may_be_frozen = true;
        hold.accepts_sysrq = json_is_true(json_object_get(line, "sysrq"));
        guest_thaw__cancel(); /* this call first ends an earlier freeze */
        if (hold.phase == PHASE_FREEZING) {
            uv_timer_start(&hold.timer, on_freeze_too_slow, GUEST_FREEZE_MS_MAX, GUEST_FREEZE_MS_MAX);
        }
    } else if (hold.accepted && json_object_get(line, "frozen") != NULL) {
        if (hold.phase == PHASE_FREEZING) {
            enter_frozen();
        }
    } else {
        hold.may_be_frozen = false;
        end_stream(guest_reports__status(line, &err) != STATUS_OK ? err.text : GUEST_INVALID);
    }
}

static void on_stream(uv_poll_t *poll, int status, int events)
{
    for (json_t *line = NULL; hold.stream != NULL && (line = lines_next(&hold.lines)) != NULL; json_decref(line)) {
        follow_line(line);
    }
    if (hold.stream != NULL && (hold.lines.ended || status < 0)) {
        const bool refused = !hold.accepted && guest_setup__is_done();
        end_stream(hold.lines.invalid ? GUEST_INVALID
                   : refused          ? "The VM agent is of an older version: restart the machine"
                                      : GUEST_LOST);
    }
}

static int freeze_by_agent(struct error *err)
{
    int ends[2];
    if (!guest_setup__is_done()) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "No agent is running in the guest");
    }
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    if (guest__open(SERVICE_FREEZE, &ends[1], 1, err) != STATUS_OK) {
        close(ends[0]);
        return (int)err->code;
    }
    hold.stream = watch_socket(ends[0], on_stream);
    if (hold.stream == NULL) {
        return error_set(err, STATUS_INTERNAL, "Failed to watch a call of the agent");
    }
    hold.lines = (struct lines){.fd = ends[0], .bytes_max = LINE_BYTES_MAX};
    hold.accepted = false;
    hold.phase = PHASE_FREEZING;
    (void)lines_send(ends[0], json_object(), 0); /* the stream's end shows a failure */
    uv_timer_start(&hold.timer, on_freeze_too_slow, GUEST_GREETING_MS_MAX, GUEST_GREETING_MS_MAX);
    return STATUS_OK;
}

/* ---- the lease ---- */

static void begin_thaw(void)
{
    report_early_end();
    hold.phase = PHASE_THAWING;
    uv_timer_stop(&hold.timer);
    if (hold.by_qemu_agent) {
        thaw_by_qemu_agent(NULL);
    } else {
        shutdown(hold.stream->fd, SHUT_WR);
    }
}

/* A command of qemu-guest-agent cannot be interrupted, so its thaw follows its answer. */
static void release(void)
{
    hold.released = true;
    uv_poll_stop(&hold.lease->poll);
    if (hold.phase == PHASE_FROZEN || (hold.phase == PHASE_FREEZING && !hold.by_qemu_agent)) {
        begin_thaw();
    } else if (hold.phase == PHASE_IDLE) {
        close_socket(&hold.lease);
    }
}

static void on_lease(uv_poll_t *poll, int status, int events)
{
    char byte;
    const ssize_t count = recv(hold.lease->fd, &byte, 1, MSG_DONTWAIT);
    if (count < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    if (count <= 0) {
        power__end_quiesce(hold.supervisor);
    }
    release();
}

static void forget_request(struct request *request)
{
    hold.request = NULL;
}

static void begin_freeze(void)
{
    struct error err = ERROR_INIT;
    if (hold.phase != PHASE_IDLE || guest_thaw__is_running()) {
        answer_request("The guest has not completed its previous freeze");
    } else if (power__check_running(&err) != STATUS_OK) {
        answer_request(err.text);
    } else if (freeze_by_agent(&err) != STATUS_OK) {
        freeze_by_qemu_agent(err.text);
    }
}

static void handle_hold(struct request *request)
{
    struct error err = ERROR_INIT;
    answer_request("Another copy has begun");
    if (hold.lease != NULL && !hold.released) {
        release();
    }
    close_socket(&hold.lease);
    if (request->in.fd_count == 1) {
        hold.lease = watch_socket(request->in.fds[0], on_lease);
        request->in.fd_count = 0;
    }
    if (hold.lease == NULL) {
        error_set(&err, STATUS_INTERNAL, "Failed to watch the lease of a copy");
        request_fail(request, &err);
        return;
    }
    hold.request = request;
    request->cancelled = forget_request;
    hold.released = false;
    if (json_is_true(json_object_get(request->in.body, "freeze"))) {
        begin_freeze();
    } else {
        answer_request("");
    }
}

/* After a reset nothing is frozen. The stream of covey's agent ends with its session. */
static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    if (!str_eq(name, "RESET")) {
        return;
    }
    hold.may_be_frozen = false;
    guest_thaw__cancel();
    if (hold.by_qemu_agent) {
        qemu_agent__cancel(&hold.qemu_call);
        answer_request("The guest has rebooted");
        enter_idle();
    }
}

static int start(struct supervisor *supervisor, struct error *err)
{
    hold.supervisor = supervisor;
    uv_timer_init(supervisor->loop, &hold.timer);
    guest_thaw__init(supervisor);
    return STATUS_OK;
}

static const struct supervisor_command commands[] = {{GUEST_COMMAND_HOLD, handle_hold}, {NULL, NULL}};

const struct supervisor_module guest_freeze_module = {.commands = commands, .start = start, .event = on_event};
