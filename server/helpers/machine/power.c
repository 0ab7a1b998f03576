/* Follows whether the guest's CPUs run, and why QEMU exits. QEMU pauses a guest after a fatal error. It is then killed,
 * so that the machine counts as crashed. */
#include "parts.h"
#include "server/helpers/common/command.h"
#include <stdlib.h>

static struct {
    bool has_run, runs;
    bool terminated; /* a signal has made QEMU exit, although with the status 0 */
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

static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    if (str_eq(name, "RESUME")) {
        power.has_run = power.runs = true;
    } else if (str_eq(name, "STOP")) {
        power.runs = false;
        monitor__run("query-status", handle_pause_reason);
    } else if (str_eq(name, "SHUTDOWN")) {
        power.terminated = str_eq(helper__text(data, "reason"), "host-signal");
    }
}

/* Answers {"pid", "state", "machine"} without asking QEMU. */
static void handle_status(struct request *request)
{
    const char *state = "starting";
    if (power.has_run) {
        state = power.runs ? "running" : "paused";
    }
    const struct supervisor *supervisor = request->supervisor;
    request_answer(request, json_pack("{s:i, s:s, s:O*}", "pid", supervisor->qemu_pid, "state", state, "machine",
                                      json_object_get(supervisor->description, "machine")));
}

static const struct supervisor_command commands[] = {{"status", handle_status}, {NULL, NULL}};

const struct supervisor_module power_module = {.commands = commands, .event = on_event};
