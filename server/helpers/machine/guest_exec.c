/* Runs a command in the guest, in the protocol of `covey-instance exec`. In place of a terminal the daemon gets a
 * socket, and sends each new size as a line with "width" and "height". The command dies with this process. */
#include "guest.h"
#include "server/helpers/common/held_input.h"
#include <errno.h>
#include <signal.h>
#include <stdcountof.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    LINE_BYTES_MAX = 16 << 10,
    SEND_MS_MAX = 10 * 1000,
    START_MS_MAX = 25 * 1000, /* less than the daemon waits */
    KILL_MS_MAX = 10 * 1000,
    EXIT_CODE_MAX = 255,
    EXIT_CODE_HUNG_UP = 128 + SIGHUP, /* as in LXD, for a command whose machine or agent has stopped */
    STANDARD_STREAMS = 3,
};

struct exec_relay {
    int streams[EXEC_STREAM_COUNT];
    int ours[STANDARD_STREAMS]; /* the daemon's side of each standard stream, or -1 */
    struct pump pumps[STANDARD_STREAMS];
    struct lines agent, daemon;
    int held_input;
    bool needs_cwd, started, killed;
    int64_t deadline_ms; /* for the start, or for the exit after SIGKILL; otherwise 0 */
    json_t *result;      /* the last line for the daemon */
};

static json_t *failure(const char *text)
{
    return json_pack("{s:i, s:s}", "return", -1, "error", text);
}

/* An outdated agent refuses SERVICE_EXEC_IN_CWD by closing the streams, before or after the request is sent. */
static json_t *unanswered(const struct exec_relay *relay, const char *text)
{
    static const char advice[] = ". If the VM agent is outdated, restart the machine or omit cwd";
    return json_pack("{s:i, s:s+}", "return", -1, "error", text, relay->needs_cwd ? advice : "");
}

static json_t *read_result(const json_t *line)
{
    struct error err = ERROR_INIT;
    const int64_t code = helper__number(line, "return", -1);
    const bool failed = guest_reports__status(line, &err) != STATUS_OK;
    if (failed && json_is_true(json_object_get(line, "bad_cwd"))) {
        return json_pack("{s:i, s:s, s:b}", "return", -1, "error", err.text, "bad_cwd", true);
    }
    if (code < 0 || code > EXIT_CODE_MAX) {
        return failure(failed ? err.text : GUEST_INVALID);
    }
    return json_pack("{s:I, s:s*}", "return", (json_int_t)code, "error", failed ? err.text : NULL);
}

/* The agent sends at most two lines. */
static void follow_agent(struct exec_relay *relay)
{
    for (json_t *line = NULL; relay->result == NULL && (line = lines_next(&relay->agent)) != NULL; json_decref(line)) {
        if (relay->started || json_object_get(line, "started") == NULL) {
            relay->result = read_result(line);
            continue;
        }
        relay->started = true;
        relay->deadline_ms = relay->killed ? relay->deadline_ms : 0;
        lines_send(HELPER_CONTROL_FD, json_pack("{s:b}", "started", true), SEND_MS_MAX); /* reading notices a failure */
    }
    if (relay->result != NULL || !relay->agent.ended) {
        return;
    }
    if (relay->agent.invalid) {
        relay->result = failure(GUEST_INVALID);
    } else if (relay->started) {
        relay->result = json_pack("{s:i, s:s}", "return", EXIT_CODE_HUNG_UP, "error", GUEST_LOST);
    } else {
        relay->result = unanswered(relay, GUEST_LOST);
    }
}

static void follow_daemon(struct exec_relay *relay)
{
    for (json_t *line = NULL; (line = lines_next(&relay->daemon)) != NULL;) {
        if (helper__number(line, "signal", 0) == SIGKILL && !relay->killed) {
            relay->killed = true;
            relay->deadline_ms = time_mono_ms() + KILL_MS_MAX;
        }
        held_input_follow(&relay->held_input, line);
        lines_send(relay->agent.fd, line, 0); /* fails if the command has exited, or the agent reads nothing */
    }
}

static void run_pump(struct exec_relay *relay, int index)
{
    pump_run(&relay->pumps[index]);
    if (pump_is_done(&relay->pumps[index])) {
        shutdown(relay->streams[EXEC_STREAM_INPUT + index], SHUT_RDWR);
        /* A terminal's input and output share a socket. */
        shutdown(relay->ours[index], index == STDIN_FILENO ? SHUT_RD : SHUT_WR);
        close(relay->ours[index]);
    }
}

/* The daemon stops reading soon after the result, so the output must come first. */
static bool is_complete(const struct exec_relay *relay)
{
    return relay->result != NULL &&
           (!relay->started || relay->agent.invalid ||
            (pump_is_done(&relay->pumps[STDOUT_FILENO]) && pump_is_done(&relay->pumps[STDERR_FILENO])));
}

static void relay_streams(struct exec_relay *relay)
{
    struct pump *pumps = relay->pumps;
    pump_init(&pumps[STDIN_FILENO], relay->ours[STDIN_FILENO], relay->streams[EXEC_STREAM_INPUT]);
    pump_init(&pumps[STDOUT_FILENO], relay->streams[EXEC_STREAM_OUTPUT], relay->ours[STDOUT_FILENO]);
    pump_init(&pumps[STDERR_FILENO], relay->streams[EXEC_STREAM_ERRORS], relay->ours[STDERR_FILENO]);
    while (!is_complete(relay) && !relay->daemon.ended) {
        struct pollfd fds[] = {pump_event(&pumps[STDIN_FILENO]),
                               pump_event(&pumps[STDOUT_FILENO]),
                               pump_event(&pumps[STDERR_FILENO]),
                               {relay->result == NULL ? relay->agent.fd : -1, POLLIN, 0},
                               {HELPER_CONTROL_FD, POLLIN, 0}};
        const int64_t left_ms = relay->deadline_ms - time_mono_ms();
        if ((relay->deadline_ms != 0 && left_ms <= 0) ||
            (poll(fds, countof(fds), relay->deadline_ms != 0 ? (int)left_ms : -1) < 0 && errno != EINTR)) {
            return;
        }
        for (int i = 0; i < STANDARD_STREAMS; i++) {
            if (fds[i].revents != 0) {
                run_pump(relay, i);
            }
        }
        if (fds[STANDARD_STREAMS].revents != 0) {
            follow_agent(relay);
        }
        if (fds[STANDARD_STREAMS + 1].revents != 0) {
            follow_daemon(relay);
        }
    }
}

static int open_terminal(struct exec_relay *relay, struct error *err)
{
    static const char line[] = "{\"pty\":true}\n";
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0 ||
        (relay->ours[STDOUT_FILENO] = dup(ends[0])) < 0 ||
        control_send_bytes(HELPER_CONTROL_FD, line, sizeof line - 1, &ends[1], 1) < 0) {
        return error_errno(err, errno, "Failed to pass the terminal to the daemon");
    }
    close(ends[1]);
    close(STDERR_FILENO); /* the daemon may wait for its end */
    relay->ours[STDIN_FILENO] = ends[0];
    relay->ours[STDERR_FILENO] = -1;
    return STATUS_OK;
}

/* The guest learns nothing about the host. */
static json_t *describe_command(const json_t *in)
{
    static const char *const keys[] = {"command",   "environment", "uid",   "gid",   "cwd",
                                       "needs_cwd", "pty",         "width", "height"};
    json_t *request = json_object();
    for (size_t i = 0; i < countof(keys); i++) {
        json_object_set(request, keys[i], json_object_get(in, keys[i]));
    }
    return request;
}

int guest_exec__run(const json_t *in)
{
    static struct exec_relay relay = {.ours = {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}};
    struct error err = ERROR_INIT;
    relay.deadline_ms = time_mono_ms() + START_MS_MAX;
    relay.needs_cwd = json_is_true(json_object_get(in, "needs_cwd"));
    const char *service = relay.needs_cwd ? SERVICE_EXEC_IN_CWD : SERVICE_EXEC;
    if (held_input_open(&relay.held_input, in, &err) != STATUS_OK ||
        guest_client__call(helper__text(in, "directory"), service, describe_command(in), relay.streams,
                           EXEC_STREAM_COUNT, &err) != STATUS_OK ||
        (json_is_true(json_object_get(in, "pty")) && open_terminal(&relay, &err) != STATUS_OK)) {
        json_t *result = err.code == STATUS_UNAVAILABLE ? unanswered(&relay, err.text) : failure(err.text);
        return lines_send(HELPER_CONTROL_FD, result, SEND_MS_MAX) ? 0 : 1;
    }
    relay.agent = (struct lines){.fd = relay.streams[EXEC_STREAM_CONTROL], .bytes_max = LINE_BYTES_MAX};
    relay.daemon = (struct lines){.fd = HELPER_CONTROL_FD, .bytes_max = LINE_BYTES_MAX};
    relay_streams(&relay);
    if (relay.result == NULL && relay.held_input >= 0) { /* our exit ends the input in the guest */
        lines_send(relay.agent.fd, json_pack("{s:i, s:b}", "signal", SIGKILL, "group", true), 0);
    }
    return lines_send(HELPER_CONTROL_FD, relay.result != NULL ? relay.result : failure(GUEST_SILENT), SEND_MS_MAX) ? 0
                                                                                                                   : 1;
}
