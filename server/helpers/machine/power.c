/* Follows whether the guest's CPUs run, and why QEMU exits. QEMU pauses a guest after a fatal error. It is then killed,
 * so that the machine counts as crashed. Nothing here lets a paused guest continue: only the daemon does. */
#include "guest.h"
#include "parts.h"
#include "server/helpers/common/command.h"
#include <stdlib.h>

static struct {
    bool has_run, runs;
    uint64_t paused_at;     /* in the loop's time */
    int64_t changes;        /* of the status of a migration or a mirror */
    struct request *waiter; /* for the next of those */
    bool terminated;        /* a signal has made QEMU exit, although with the status 0 */
} power;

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
    if (str_eq(reason, "internal-error") || str_eq(reason, "guest-panicked") || str_eq(reason, "io-error")) {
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
    } else if (str_eq(name, "STOP")) {
        power.runs = false;
        power.paused_at = uv_now(supervisor->loop);
        monitor__run("query-status", handle_pause_reason);
    } else if (str_eq(name, "SHUTDOWN")) {
        power.terminated = str_eq(helper__text(data, "reason"), "host-signal");
    }
}

/* Answers {"pid", "state", "paused_ms", "booted", "machine"} without asking QEMU. */
static void handle_status(struct request *request)
{
    const char *state = "starting";
    if (power.has_run) {
        state = power.runs ? "running" : "paused";
    }
    const struct supervisor *supervisor = request->supervisor;
    const uint64_t paused_ms = power.has_run && !power.runs ? uv_now(supervisor->loop) - power.paused_at : 0;
    request_answer(request, json_pack("{s:i, s:s, s:I, s:b, s:O*}", "pid", supervisor->qemu_pid, "state", state,
                                      "paused_ms", (json_int_t)paused_ms, "booted", guest_setup__has_booted(),
                                      "machine", json_object_get(supervisor->description, "machine")));
}

static const struct supervisor_command commands[] = {
    {"status", handle_status}, {"await-change", handle_await_change}, {NULL, NULL}};

const struct supervisor_module power_module = {.commands = commands, .event = on_event};
