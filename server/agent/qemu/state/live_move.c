/* Implements struct runtime_live_move with QEMU's migration and its mirrors. */
#include "server/agent/qemu/abilities.h"

#include "guest_memory.h"
#include "host_disks.h"
#include "layout.h"
#include "machine_state.h"
#include "mirrors.h"
#include "mobility.h"
#include "server/agent/qemu/machine.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/step.h"
#include "state_stream.h"
#include "tpm_state.h"
#include <poll.h>

enum {
    FREE_SLICE_MS = 100,     /* the guest is paused so long, and then runs so long */
    FREE_MS_MAX = 20 * 1000, /* below the leader's limit for a decision */
};

static int probe(const struct part_owner *machine, int64_t timeout_ms, struct guest_pause *out, struct error *err)
{
    json_t *answer = NULL;
    const int status = timeout_ms > 0 ? qemu__call(machine->host, machine->key, json_pack("{s:s}", "command", "status"),
                                                   -1, timeout_ms, &answer, err)
                                      : machine__status(machine->host, machine->key, &answer, err);
    if (out != NULL) {
        *out =
            (struct guest_pause){str_eq(part_text(answer, "state"), "paused"), hardware__number(answer, "paused_ms")};
    }
    json_decref(answer);
    return status;
}

static int pause_guest(const struct part_owner *machine, struct error *err)
{
    return hardware__run(machine, "stop", NULL, err);
}

static int finish_mirrors(const struct part_owner *machine, struct error *err)
{
    return mirrors__finish(machine, false, err);
}

static int send_state(const struct part_owner *machine, int socket, struct error *err)
{
    if (machine__release_config_share(machine->host, machine->key, err) != STATUS_OK) {
        return (int)err->code;
    }
    return state_stream__send(machine, socket, true, err);
}

/* ---- another pool ---- */

static int prepare_pivot(const struct part_owner *machine, const json_t *disks, const char *volume, struct error *err)
{
    if (tpm_state__copy(machine, volume, err) != STATUS_OK || mirrors__remove(machine, err) != STATUS_OK) {
        return (int)err->code;
    }
    return mirrors__start_local(machine, disks, err);
}

/* QEMU closes the former files only while the guest runs, so even a paused guest runs for a moment. */
static int pivot(const struct part_owner *machine, const char *volume, bool paused, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = mirrors__finish(machine, true, &why);
    if (status == STATUS_ABORTED) { /* QEMU still has the former volume, which is no longer the current one */
        log_error("machine.pivot", "instance=%s text=\"%s\"", machine->key, why.text);
        return machine__kill(machine->host, machine->key, err);
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    crash_point("machine-move:pivoted");
    if (tpm_state__pivot(machine, volume, err) != STATUS_OK ||
        machine_state__resume(machine->host, machine->key, false, err) != STATUS_OK ||
        mirrors__remove(machine, err) != STATUS_OK) {
        return (int)err->code;
    }
    mirrors__close_first_variables(machine);
    return paused ? pause_guest(machine, err) : STATUS_OK;
}

/* ---- a move that has failed ---- */

static int free_in_pauses(const struct part_owner *machine, struct guest_memory *memory, struct error *err)
{
    for (const int64_t until_ms = time_mono_ms() + FREE_MS_MAX; time_mono_ms() < until_ms && !machine->host->stopping;
         poll(NULL, 0, FREE_SLICE_MS)) {
        /* QEMU also pauses the guest if it then reports that it has failed to flush a disk. */
        const bool done = pause_guest(machine, ERROR_IGNORED) != STATUS_OK ||
                          guest_memory__free_zeros(memory, time_mono_ms() + FREE_SLICE_MS);
        const int status = hardware__run(machine, "cont", NULL, err);
        if (status != STATUS_OK || done) {
            return status;
        }
    }
    return STATUS_OK;
}

/* The share's server could write to the memory during a pause. A guest that is left paused after a failure still has
 * the record of its move, so the leader's decision resumes it. */
static int free_unused_memory(const struct part_owner *machine, bool paused, struct error *err)
{
    if (machine__release_config_share(machine->host, machine->key, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    struct guest_memory *memory = guest_memory__open(machine);
    int status = STATUS_OK;
    if (paused) {
        guest_memory__free_zeros(memory, time_mono_ms() + FREE_MS_MAX);
    } else {
        status = free_in_pauses(machine, memory, err);
    }
    guest_memory__close(memory);
    return status;
}

/* A mirror whose connection is closed holds up no write, so the guest continues before the mirrors are removed. */
static int abandon(const struct part_owner *machine, bool paused, bool has_sent_state, struct error *err)
{
    if (state_stream__cancel(machine, err) != STATUS_OK ||
        machine_state__resume(machine->host, machine->key, paused, err) != STATUS_OK ||
        mirrors__remove(machine, err) != STATUS_OK) {
        return (int)err->code;
    }
    return has_sent_state ? free_unused_memory(machine, paused, err) : STATUS_OK;
}

const struct runtime_live_move qemu__live_move = {
    .find_obstacle = machine_obstacle,
    .describe = machine_state__describe,
    .check_host = layout__check_host,
    .probe = probe,
    .explain_exit = machine__explain_exit,
    .wait = state_stream__wait,
    .pause = pause_guest,
    .resume = machine_state__resume,
    .list_disks = mirrors__list_disks,
    .open_disk = mirrors__open_disk,
    .flush_disks = mirrors__flush,
    .flush_devices = tpm_state__flush,
    .measure_disk = mirrors__measure_disk,
    .start_mirror = mirrors__start_remote,
    .look_at_mirrors = mirrors__look,
    .finish_mirrors = finish_mirrors,
    .list_host_disks = host_disks__list,
    .digest_host_disk = host_disks__digest,
    .allow_pause = state_stream__allow_pause,
    .send_state = send_state,
    .look_at_state = state_stream__look,
    .finish_state = state_stream__finish,
    .track_memory = guest_memory__track,
    .trim_memory = guest_memory__trim,
    .close_memory = guest_memory__close,
    .receive_state = state_stream__receive,
    .prepare_pivot = prepare_pivot,
    .pivot = pivot,
    .abandon = abandon,
};
