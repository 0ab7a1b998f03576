/* Follows whether the guest's CPUs run, and why QEMU exits. QEMU pauses a guest after a fatal error. It is then killed,
 * so that the machine counts as crashed. After a failed write, the guest is resumed periodically, which repeats the
 * write. Only the daemon ends any other pause, unless it dies during a copy. */
#include "guest.h"
#include "parts.h"
#include "server/helpers/common/command.h"
#include "server/helpers/common/markers.h"
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    RETRY_MS_FIRST = 1000,
    RETRY_MS_MAX = 8000, /* each attempt advances the guest's clock a little toward its own I/O timeout */
    REASON_BYTES = 80,
};

static struct {
    bool has_run, runs;
    uint64_t paused_at;     /* in the loop's time */
    int64_t changes;        /* of the status of a migration or a mirror */
    struct request *waiter; /* for the next of those */
    bool terminated;        /* a signal has made QEMU exit, although with the status 0 */
    bool held;              /* the daemon has paused the guest or is migrating it, so only the daemon may resume it */
} power;

/* Lasts from a failed write until the guest has run for a while. */
static struct {
    uint64_t retry_ms; /* 0 if there is none */
    uv_timer_t timer;
    char reason[REASON_BYTES];
} stall = {.reason = "Input/output error"};

/* The pause that disk_space.c requests. */
static struct {
    bool lacks;
    bool paused;  /* by this supervisor, and not resumed since */
    bool pending; /* QEMU has not answered the last command */
} space;

static const char *describe_stall(void)
{
    return space.paused ? "The storage pool is almost full" : stall.retry_ms > 0 ? stall.reason : "";
}

static bool is_stalled(void)
{
    return (stall.retry_ms > 0 || space.paused) && !power.held;
}

/* A RESUME of an earlier command may have cleared the flag. */
static void on_stopped_for_space(struct supervisor *supervisor, const json_t *result)
{
    space.pending = false;
    space.paused = !power.runs;
}

static void on_resumed_for_space(struct supervisor *supervisor, const json_t *result)
{
    space.pending = false;
}

bool power__follow_space(bool lacks)
{
    space.lacks = lacks;
    if (!space.pending && lacks && power.runs) {
        space.pending = space.paused = true;
        monitor__run("stop", on_stopped_for_space);
    } else if (!space.pending && !lacks && space.paused && power.held) {
        space.paused = false;
    } else if (!space.pending && !lacks && space.paused) {
        space.pending = true;
        monitor__run("cont", on_resumed_for_space);
    }
    return space.paused;
}

static void on_stall_timer(uv_timer_t *timer)
{
    if (power.runs) {
        stall.retry_ms = 0;
        uv_timer_stop(timer);
    } else if (!power.held && !space.lacks) {
        monitor__run("cont", NULL);
    }
}

static void retry_write_later(void)
{
    stall.retry_ms = stall.retry_ms == 0 ? RETRY_MS_FIRST : 2 * stall.retry_ms;
    stall.retry_ms = stall.retry_ms < RETRY_MS_MAX ? stall.retry_ms : RETRY_MS_MAX;
    uv_timer_start(&stall.timer, on_stall_timer, stall.retry_ms, RETRY_MS_FIRST);
}

static void note_write_error(const char *reason)
{
    snprintf(stall.reason, sizeof stall.reason, "%s", reason);
    for (char *c = stall.reason; *c != '\0'; c++) {
        *c = (char)(*c >= ' ' && *c <= '~' ? *c : '?');
    }
}

void power__follow_command(const char *execute)
{
    if (str_eq(execute, "stop") || str_eq(execute, "migrate")) {
        power.held = true;
    } else if (str_eq(execute, "cont")) {
        power.held = false;
    }
}

bool power__is_quiesced(const struct supervisor *supervisor)
{
    char *path = xasprintf("%s/" QUIESCE_MARKER, supervisor->directory);
    const bool marked = access(path, F_OK) == 0;
    free(path);
    return marked;
}

/* The marker stays for the next daemon, in case QEMU refuses. */
void power__end_quiesce(const struct supervisor *supervisor)
{
    if (power__is_quiesced(supervisor)) {
        power.held = false;
        monitor__run("cont", NULL);
    }
}

int power__check_running(struct error *err)
{
    if (power.runs) {
        return STATUS_OK;
    }
    return is_stalled() ? error_set(err, STATUS_FAILED_PRECONDITION,
                                    "Instance is paused until its disk can be written: %s", describe_stall())
                        : error_set(err, STATUS_FAILED_PRECONDITION, "Instance is frozen");
}

bool supervisor_guest_runs(void)
{
    return power.runs;
}

bool power__was_terminated(void)
{
    return power.terminated;
}

static void handle_pause_reason(struct supervisor *supervisor, const json_t *result)
{
    const char *reason = helper__text(result, "status");
    if (str_eq(reason, "io-error")) {
        retry_write_later();
    } else if (str_eq(reason, "internal-error") || str_eq(reason, "guest-panicked")) {
        char *text = xasprintf("QEMU cannot continue to run the guest: %s", reason);
        supervisor__abort(supervisor, text);
        free(text);
    }
}

static void answer_waiter(void)
{
    if (power.waiter != NULL) {
        request_answer(power.waiter, json_pack("{s:I}", "changes", (json_int_t)power.changes));
        power.waiter = NULL;
    }
}

static void forget_waiter(struct request *request)
{
    power.waiter = NULL;
}

/* {"seen"}; answers {"changes"} when their number differs from that, or when another client begins to wait. */
static void handle_await_change(struct request *request)
{
    answer_waiter();
    power.waiter = request;
    request->cancelled = forget_waiter;
    if (json_integer_value(json_object_get(request->in.body, "seen")) != power.changes) {
        answer_waiter();
    }
}

static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    if (str_eq(name, "MIGRATION") || str_eq(name, "JOB_STATUS_CHANGE")) {
        if (!power.has_run && str_eq(helper__text(data, "status"), "completed")) { /* it has loaded a state */
            power.has_run = true;
            power.paused_at = uv_now(supervisor->loop);
        }
        power.changes++;
        answer_waiter();
    } else if (str_eq(name, "RESUME")) {
        power.has_run = power.runs = true;
        space.paused = false;
    } else if (str_eq(name, "STOP")) {
        power.runs = false;
        power.paused_at = uv_now(supervisor->loop);
        monitor__run("query-status", handle_pause_reason);
    } else if (str_eq(name, "BLOCK_IO_ERROR") && str_eq(helper__text(data, "action"), "stop")) {
        note_write_error(helper__text(data, "reason"));
    } else if (str_eq(name, "SHUTDOWN")) {
        power.terminated = str_eq(helper__text(data, "reason"), "host-signal");
    }
}

/* Answers {"pid", "state", "paused_ms", "booted", "machine", "write_error"} without asking QEMU. A guest that waits
 * only for its storage counts as running, because it continues without the daemon. */
static void handle_status(struct request *request)
{
    const char *state = "starting";
    if (power.has_run) {
        state = power.runs || is_stalled() ? "running" : "paused";
    }
    const struct supervisor *supervisor = request->supervisor;
    const uint64_t paused_ms = power.has_run && !power.runs ? uv_now(supervisor->loop) - power.paused_at : 0;
    request_answer(request,
                   json_pack("{s:i, s:s, s:I, s:b, s:O*, s:s}", "pid", supervisor->qemu_pid, "state", state,
                             "paused_ms", (json_int_t)paused_ms, "booted", guest_setup__has_booted(), "machine",
                             json_object_get(supervisor->description, "machine"), "write_error", describe_stall()));
}

static int start(struct supervisor *supervisor, struct error *err)
{
    uv_timer_init(supervisor->loop, &stall.timer);
    return STATUS_OK;
}

static const struct supervisor_command commands[] = {
    {"status", handle_status}, {"await-change", handle_await_change}, {NULL, NULL}};

const struct supervisor_module power_module = {.commands = commands, .start = start, .event = on_event};
