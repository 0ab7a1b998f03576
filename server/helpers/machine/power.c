/* Follows whether the guest's CPUs run. QEMU also pauses a guest by itself, which no client has requested: after a
 * write to a full pool, the guest is resumed until the write succeeds; after a fatal error, QEMU is killed, so that the
 * machine counts as crashed. */
#include "parts.h"
#include "server/helpers/common/command.h"

enum { RESUME_AGAIN_MS = 2000 };

static struct {
    bool has_run, runs;
    bool disk_failed; /* QEMU has paused the guest, which nobody else has requested since */
    uv_timer_t resume;
} power;

bool supervisor_guest_runs(void)
{
    return power.runs;
}

static void resume_guest(uv_timer_t *timer)
{
    monitor__run("cont", NULL);
}

static void handle_pause_reason(struct supervisor *supervisor, const json_t *result)
{
    const char *reason = helper__text(result, "status");
    if (str_eq(reason, "io-error") && power.disk_failed) {
        uv_timer_start(&power.resume, resume_guest, RESUME_AGAIN_MS, 0);
    } else if (str_eq(reason, "internal-error") || str_eq(reason, "guest-panicked")) {
        supervisor__abort(supervisor, "QEMU cannot continue to run the guest");
    }
}

static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    if (str_eq(name, "BLOCK_IO_ERROR") && str_eq(helper__text(data, "action"), "stop")) {
        power.disk_failed = power.disk_failed || power.runs;
    } else if (str_eq(name, "RESUME")) {
        power.has_run = power.runs = true;
        power.disk_failed = false;
    } else if (str_eq(name, "STOP")) {
        power.runs = false;
        monitor__run("query-status", handle_pause_reason);
    }
}

/* Answers {"pid", "state", "machine"} without asking QEMU. */
static void handle_status(struct request *request)
{
    const char *state = "starting";
    if (power.has_run) {
        state = power.runs || power.disk_failed ? "running" : "paused";
    }
    const struct supervisor *supervisor = request->supervisor;
    request_answer(request, json_pack("{s:i, s:s, s:O*}", "pid", supervisor->qemu_pid, "state", state, "machine",
                                      json_object_get(supervisor->description, "machine")));
}

/* Like the command "qmp", but also keeps the supervisor from resuming the guest. */
static void handle_pause(struct request *request)
{
    power.disk_failed = false;
    uv_timer_stop(&power.resume);
    json_object_set_new(request->in.body, "execute", json_string("stop"));
    supervisor__command("qmp")->handle(request);
}

static int start(struct supervisor *supervisor, struct error *err)
{
    uv_timer_init(supervisor->loop, &power.resume);
    return STATUS_OK;
}

static const struct supervisor_command commands[] = {{"status", handle_status}, {"pause", handle_pause}, {NULL, NULL}};

const struct supervisor_module power_module = {.commands = commands, .start = start, .event = on_event};
