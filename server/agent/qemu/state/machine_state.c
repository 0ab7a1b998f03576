/* See machine_state.h and state_stream.h. */
#include "machine_state.h"

#include "guest_memory.h"
#include "layout.h"
#include "server/agent/qemu/generated_cds.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/step.h"
#include "state_filter.h"
#include "state_stream.h"
#include <sys/stat.h>
#include <unistd.h>

#define STREAM_FD "state"

enum {
    LOOK_MS = 200,
    FREE_MS = 20,              /* QEMU allocates a few dozen MiB meanwhile */
    STALL_MS_MAX = 120 * 1000, /* without any progress; storage may be slow to accept a large state */
    CANCEL_MS_MAX = 30 * 1000,
    THROTTLE_STEP_PERCENT = 20,
};

/* ---- the stream ---- */

void state_stream__wait(const struct part_owner *machine, int64_t *seen, int64_t ms)
{
    json_t *answer = NULL;
    json_t *request = json_pack("{s:s, s:I}", "command", "await-change", "seen", (json_int_t)*seen);
    /* The caller's next query reports a machine that has stopped. */
    if (qemu__call(machine->host, machine->key, request, -1, ms, &answer, ERROR_IGNORED) == STATUS_OK) {
        *seen = hardware__number(answer, "changes");
    }
    json_decref(answer);
}

static int set_capabilities(const struct part_owner *machine, bool halts, struct error *err)
{
    return hardware__run(machine, "migrate-set-capabilities",
                         json_pack("{s:[{s:s, s:b}, {s:s, s:b}, {s:s, s:b}]}", "capabilities", "capability", "events",
                                   "state", true, "capability", "auto-converge", "state", halts, "capability",
                                   "pause-before-switchover", "state", halts),
                         err);
}

static int begin_stream(const struct part_owner *machine, const char *command, int fd, struct error *err)
{
    if (qemu__qmp(machine->host, machine->key, "getfd", json_pack("{s:s}", "fdname", STREAM_FD), fd, NULL, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (hardware__run(machine, command, json_pack("{s:s}", "uri", "fd:" STREAM_FD), err) != STATUS_OK) {
        hardware__run(machine, "closefd", json_pack("{s:s}", "fdname", STREAM_FD), ERROR_IGNORED);
        return (int)err->code;
    }
    return STATUS_OK;
}

/* The emulator may miss writes to added modules and to huge pages, whose sizes cannot be odd (board.c). */
static int pause_if_untracked(const struct part_owner *machine, struct error *err)
{
    json_t *layout = NULL;
    if (layout__describe(machine->host, machine->key, &layout, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool untracked =
        hardware__flag(layout, "emulated") &&
        (hardware__flag(layout, "hugepages") || json_array_size(json_object_get(layout, "modules")) > 0);
    json_decref(layout);
    if (!untracked) {
        return STATUS_OK;
    }
    return hardware__run(machine, "stop", NULL, err);
}

int state_stream__send(const struct part_owner *machine, int fd, bool halts, struct error *err)
{
    const json_int_t unlimited = (json_int_t)1 << 40; /* bytes a second; QEMU's default is 128 MiB */
    if (board__order_state(machine->host, machine->key, err) != STATUS_OK ||
        (halts && pause_if_untracked(machine, err) != STATUS_OK) ||
        set_capabilities(machine, halts, err) != STATUS_OK ||
        hardware__run(
            machine, "migrate-set-parameters",
            json_pack("{s:I, s:i}", "max-bandwidth", unlimited, "cpu-throttle-increment", THROTTLE_STEP_PERCENT),
            err) != STATUS_OK) {
        return (int)err->code;
    }
    return begin_stream(machine, "migrate", fd, err);
}

int state_stream__receive(const struct part_owner *machine, int fd, struct error *err)
{
    int filtered = -1;
    if (set_capabilities(machine, false, err) != STATUS_OK ||
        state_filter__start(machine->host, fd, &filtered, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = begin_stream(machine, "migrate-incoming", filtered, err);
    close(filtered);
    return status;
}

int state_stream__allow_pause(const struct part_owner *machine, int64_t pause_ms, struct error *err)
{
    return hardware__run(machine, "migrate-set-parameters", json_pack("{s:I}", "downtime-limit", (json_int_t)pause_ms),
                         err);
}

int state_stream__finish(const struct part_owner *machine, struct error *err)
{
    return hardware__run(machine, "migrate-continue", json_pack("{s:s}", "state", "pre-switchover"), err);
}

static int query(const struct part_owner *machine, json_t **info, struct error *err)
{
    return qemu__qmp(machine->host, machine->key, "query-migrate", NULL, -1, info, err);
}

static bool has_failed(const char *status)
{
    return str_eq(status, "failed") || str_eq(status, "cancelled");
}

int state_stream__look(const struct part_owner *machine, struct state_progress *out, struct error *err)
{
    json_t *info = NULL;
    *out = (struct state_progress){0};
    if (query(machine, &info, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *ram = json_object_get(info, "ram");
    const char *step = part_text(info, "status"), *reason = part_text(info, "error-desc");
    *out = (struct state_progress){.step = str_empty(step) ? STATE_IDLE : STATE_FLOWING,
                                   .sent = hardware__number(ram, "transferred"),
                                   .left = hardware__number(ram, "remaining"),
                                   .total = hardware__number(ram, "total"),
                                   .passes = hardware__number(ram, "dirty-sync-count"),
                                   .throttle_percent = hardware__number(info, "cpu-throttle-percentage")};
    int status = STATUS_OK;
    if (str_eq(step, "pre-switchover")) {
        out->step = STATE_HALTED;
    } else if (str_eq(step, "completed")) {
        out->step = STATE_COMPLETE;
    } else if (has_failed(step)) {
        status = error_set(err, STATUS_ABORTED, "QEMU failed to write the machine's state: %s",
                           str_empty(reason) ? step : reason);
    }
    json_decref(info);
    return status;
}

/* QEMU reports no progress while it loads, but the position in a file shows it. A save has the `fd` -1, and frees
 * `memory` while QEMU reads it. */
static int await_stream(const struct part_owner *machine, int fd, struct guest_memory *memory, struct error *err)
{
    int64_t seen = 0, mark = -1, until = 0;
    for (;; state_stream__wait(machine, &seen, memory != NULL ? FREE_MS : LOOK_MS)) {
        struct state_progress progress;
        if (memory != NULL) {
            guest_memory__free_zeros(memory, time_mono_ms() + LOOK_MS);
        }
        if (state_stream__look(machine, &progress, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (progress.step == STATE_COMPLETE) {
            return STATUS_OK;
        }
        const int64_t position = progress.sent + (fd >= 0 ? lseek(fd, 0, SEEK_CUR) : 0);
        if (position != mark || until == 0) {
            mark = position;
            until = time_mono_ms() + (int64_t)STALL_MS_MAX * host_patience;
        } else if (time_mono_ms() > until) {
            return error_set(err, STATUS_DEADLINE_EXCEEDED, "The machine's state has made no progress for %d s",
                             STALL_MS_MAX / 1000);
        }
    }
}

int state_stream__cancel(const struct part_owner *machine, struct error *err)
{
    const int64_t until = time_mono_ms() + (int64_t)CANCEL_MS_MAX * host_patience;
    if (hardware__run(machine, "migrate_cancel", NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int64_t seen = 0; time_mono_ms() < until; state_stream__wait(machine, &seen, LOOK_MS)) {
        json_t *info = NULL;
        if (query(machine, &info, err) != STATUS_OK) {
            return (int)err->code;
        }
        const char *step = part_text(info, "status");
        const bool ended = str_empty(step) || str_eq(step, "completed") || has_failed(step);
        json_decref(info);
        if (ended) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "QEMU does not stop writing the machine's state");
}

/* ---- the machine ---- */

static int check_devices(const struct part_owner *machine, struct error *err)
{
    json_t *parts = devices__recorded(machine->host, machine->key, "now");
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(parts) && status == STATUS_OK; i++) {
        const json_t *part = json_array_get(parts, i);
        const struct part_kind *kind = parts__kind(part);
        if (kind == &share_part || kind == &usb_part || kind == &vfio_part ||
            (kind == &drive_part && str_eq(part_text(part, "bus"), "nvme"))) {
            status = error_set(err, STATUS_FAILED_PRECONDITION, "QEMU cannot save the state of device \"%s\"",
                               part_text(part, "device"));
        }
    }
    json_decref(parts);
    return status;
}

int machine_state__describe(const struct host *host, const char *key, json_t **layout, struct error *err)
{
    const struct part_owner machine = {(struct host *)host, key, 0};
    *layout = NULL;
    if (check_devices(&machine, err) != STATUS_OK || layout__describe(host, key, layout, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (generated_cds__store(&machine, *layout, err) != STATUS_OK) {
        json_decref(*layout);
        *layout = NULL;
        return (int)err->code;
    }
    return STATUS_OK;
}

int machine_state__save(const struct host *host, const char *key, int fd, struct error *err)
{
    const struct part_owner machine = {(struct host *)host, key, 0};
    if (hardware__run(&machine, "stop", NULL, err) != STATUS_OK ||
        state_stream__send(&machine, fd, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct guest_memory *memory = guest_memory__open(&machine);
    const int status = await_stream(&machine, -1, memory, err);
    if (status != STATUS_OK) {
        state_stream__cancel(&machine, ERROR_IGNORED); /* resuming the machine reports a QEMU that is stuck */
    }
    guest_memory__free_zeros(memory, INT64_MAX); /* ends the round that has begun */
    guest_memory__free_zeros(memory, INT64_MAX);
    guest_memory__close(memory);
    return status;
}

int machine_state__load(const struct runtime_start *start, int fd, struct error *err)
{
    const struct part_owner machine = {start->view->host, start->view->key, 0};
    if (state_stream__receive(&machine, fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    return await_stream(&machine, fd, NULL, err);
}

void machine_state__announce(const struct part_owner *machine)
{
    enum { FIRST_MS = 20, STEP_MS = 100, LAST_MS = 550, ROUNDS = 7 };
    hardware__run(
        machine, "announce-self",
        json_pack("{s:i, s:i, s:i, s:i}", "initial", FIRST_MS, "step", STEP_MS, "max", LAST_MS, "rounds", ROUNDS),
        ERROR_IGNORED); /* the guest's own packets have the same effect */
}

static int read_run_state(const struct part_owner *machine, const char *wanted, bool *out, struct error *err)
{
    json_t *result = NULL;
    const int status = qemu__qmp(machine->host, machine->key, "query-status", NULL, -1, &result, err);
    *out = str_eq(part_text(result, "status"), wanted);
    json_decref(result);
    return status;
}

/* QEMU reports the end of a stream a moment before it accepts `cont`. */
static int await_run_state(const struct part_owner *machine, struct error *err)
{
    const int64_t until = time_mono_ms() + (int64_t)CANCEL_MS_MAX * host_patience;
    for (bool finishing = true; time_mono_ms() < until; usleep(1000)) {
        if (read_run_state(machine, "finish-migrate", &finishing, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!finishing) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "QEMU does not finish writing the machine's state");
}

/* Since version 10, a QEMU that has loaded a state does not take its disks while the guest stays paused. They could
 * then be neither mirrored nor resized. Earlier versions have neither the field nor the command. */
static int activate_disks(const struct part_owner *machine, struct error *err)
{
    json_t *nodes = NULL;
    bool inactive = false;
    const int status = qemu__qmp(machine->host, machine->key, "query-named-block-nodes",
                                 json_pack("{s:b}", "flat", true), -1, &nodes, err);
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        inactive = inactive || json_is_false(json_object_get(json_array_get(nodes, i), "active"));
    }
    json_decref(nodes);
    return inactive ? hardware__run(machine, "blockdev-set-active", json_pack("{s:b}", "active", true), err) : status;
}

/* After it has written its state, QEMU has given up its disks, and only `cont` takes them back. */
int machine_state__resume(const struct host *host, const char *key, bool paused, struct error *err)
{
    const struct part_owner machine = {(struct host *)host, key, 0};
    bool has_left = false;
    if (!paused && hardware__run(&machine, "cont", NULL, ERROR_IGNORED) == STATUS_OK) { /* else it is tried again */
        machine_state__announce(&machine);
        return STATUS_OK;
    }
    if (await_run_state(&machine, err) != STATUS_OK ||
        (paused && read_run_state(&machine, "postmigrate", &has_left, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (paused && !has_left) {
        return activate_disks(&machine, err);
    }
    if (hardware__run(&machine, "cont", NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (paused) {
        return hardware__run(&machine, "stop", NULL, err);
    }
    machine_state__announce(&machine);
    return STATUS_OK;
}
