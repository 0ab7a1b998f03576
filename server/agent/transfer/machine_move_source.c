/* The source of a live move: mirrors the disks, sends the memory, and leaves the machine paused. See machine_move.h. */
#include "machine_move_private.h"

#include "disk_relay.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/step.h"
#include "server/model/machines/move_pace.h"
#include "tunnel.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

#define SERVICE "covey.internal.v1.MachineStreams"

typedef Covey__Internal__V1__TunnelFrame Frame;

enum {
    LOOK_MS = 100,
    REPORT_MS = 250,
    STALL_MS_MAX = 30 * 1000, /* without any progress; the guest's writes may wait that long */
    TARGET_CALL_MS_MAX = 30 * 1000,
};

struct sender {
    struct move_work work;
    const struct machine_sending *sending;
    const struct runtime_live_move *runtime;
    json_t *record, *disks;
    struct rpc_channel *channel; /* to this member in a move between pools */
    Covey__Internal__V1__ArrivingMachine arriving;
    struct disk_relay **relays;
    size_t relay_count;
    struct tunnel *tunnel;
    struct guest_memory *memory; /* the tunnel's thread uses it */
    _Atomic int64_t trim_steps;  /* count as progress, because QEMU waits for them */
    atomic_bool trims;           /* false from the pause on, which trimming would lengthen */
    int64_t disk_position;       /* the sum over the relays */
    struct machine_progress progress;
    int64_t seen;                       /* for the runtime's `wait` */
    int64_t mark, marked_at, report_at; /* the last progress, and its time; the time of the next report */
};

int machine_move__describe(const struct host_job *job, struct arena *arena, const char **layout, struct error *err)
{
    json_t *object = NULL;
    const int status = machine_move__runtime(job->host)->describe(job->host, job->instance->key, &object, err);
    char *text = json_dumps(object, JSON_COMPACT);
    *layout = arena_strdup(arena, text != NULL ? text : "");
    free(text);
    json_decref(object);
    return status;
}

/* ---- the target ---- */

static int call_target(const struct sender *sender, const char *method, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = (int64_t)TARGET_CALL_MS_MAX * host_patience};
    ProtobufCMessage *response = NULL;
    struct arena arena;
    arena_init(&arena);
    const int status =
        rpc_unary(sender->channel, SERVICE, method, &sender->arriving.base, &response, &arena, &options, err);
    arena_clear(&arena);
    return status;
}

static int greet_target(struct sender *sender, struct rpc_call *call, struct error *err)
{
    Frame first = COVEY__INTERNAL__V1__TUNNEL_FRAME__INIT;
    ProtobufCMessage *answer = NULL;
    struct arena arena;
    first.machine = &sender->arriving;
    arena_init(&arena);
    const bool accepted = rpc_send(call, &first.base, ERROR_IGNORED) == STATUS_OK &&
                          rpc_recv(call, &answer, &arena, ERROR_IGNORED) == STATUS_OK;
    arena_clear(&arena);
    if (accepted) {
        return STATUS_OK;
    }
    return rpc_status(call, err) != STATUS_OK ? (int)err->code
                                              : error_set(err, STATUS_ABORTED, "The target has closed the connection");
}

/* QEMU has to wait when its socket is full, so it cannot allocate memory faster than this frees it. */
static void trim_memory(void *ud)
{
    struct sender *sender = ud;
    while (atomic_load(&sender->trims) && sender->runtime->trim_memory(sender->memory)) {
        atomic_fetch_add(&sender->trim_steps, 1);
    }
}

/* *socket is QEMU's end, which the caller closes after a success. */
static int open_tunnel(struct sender *sender, int *socket, struct error *err)
{
    struct rpc_call *call =
        rpc_open(sender->channel, SERVICE, "Tunnel", NULL, &(struct rpc_options){.timeout_ms = -1}, err);
    struct tunnel *tunnel = NULL;
    int ours = -1;
    if (call == NULL) {
        return (int)err->code;
    }
    if (greet_target(sender, call, err) == STATUS_OK && tunnel__make_pair(&ours, socket, err) == STATUS_OK &&
        (tunnel = tunnel__start(call, ours, (struct tunnel_hook){trim_memory, sender}, err)) == NULL) {
        close(*socket);
    }
    if (tunnel == NULL) {
        rpc_cancel(call);
    }
    sender->tunnel = tunnel;
    rpc_call_unref(call);
    return tunnel != NULL ? STATUS_OK : (int)err->code;
}

/* QEMU only sees that a socket was closed. The connection or the target may know why. */
static void explain_failure(const struct sender *sender, struct error *err)
{
    struct error why = ERROR_INIT;
    if (err->code != STATUS_ABORTED && err->code != STATUS_FAILED_PRECONDITION) {
        return;
    }
    if (sender->tunnel != NULL && tunnel__check(sender->tunnel, err) == STATUS_OK &&
        tunnel__has_ended(sender->tunnel) && call_target(sender, "FlushMachine", &why) == STATUS_FAILED_PRECONDITION) {
        *err = why;
    }
}

/* ---- progress ---- */

/* `mark` is any number that changes with the progress. */
static int note_progress(struct sender *sender, int64_t mark, struct error *err)
{
    const int64_t now = time_mono_ms();
    if (machine_move__check_wanted(&sender->work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mark != sender->mark || sender->marked_at == 0) {
        sender->mark = mark;
        sender->marked_at = now;
    } else if (now - sender->marked_at > (int64_t)STALL_MS_MAX * host_patience) {
        return error_set(err, STATUS_DEADLINE_EXCEEDED, "The live move has made no progress for %d s",
                         STALL_MS_MAX / 1000);
    }
    if (now >= sender->report_at) {
        sender->report_at = now + REPORT_MS;
        if (!sender->sending->report(sender->sending->ud, &sender->progress)) {
            return error_set(err, STATUS_CANCELLED, "The live move was cancelled");
        }
    }
    return STATUS_OK;
}

/* The same, and waits a moment for more. */
static int follow(struct sender *sender, int64_t mark, struct error *err)
{
    if (note_progress(sender, mark, err) != STATUS_OK) {
        return (int)err->code;
    }
    sender->runtime->wait(&sender->work.machine, &sender->seen, LOOK_MS);
    return STATUS_OK;
}

/* ---- disks of the host ---- */

static int compare_piece(const struct sender *sender, const json_t *disk, int64_t offset, int64_t *size,
                         struct error *err)
{
    const struct rpc_options options = {.timeout_ms = (int64_t)TARGET_CALL_MS_MAX * host_patience};
    Covey__Internal__V1__HostDiskPiece request = COVEY__INTERNAL__V1__HOST_DISK_PIECE__INIT;
    ProtobufCMessage *response = NULL;
    struct host_disk_piece ours;
    struct arena arena;
    request.machine = (Covey__Internal__V1__ArrivingMachine *)&sender->arriving;
    request.device = (char *)part_text(disk, "device");
    request.offset = offset;
    if (sender->runtime->digest_host_disk(&sender->work.machine, request.device, offset, &ours, err) != STATUS_OK) {
        return (int)err->code;
    }
    *size = ours.disk_size;
    arena_init(&arena);
    int status = rpc_unary(sender->channel, SERVICE, "DigestHostDisk", &request.base, &response, &arena, &options, err);
    const Covey__Internal__V1__HostDiskDigest *theirs = (const Covey__Internal__V1__HostDiskDigest *)response;
    if (status == STATUS_OK && (theirs->disk_size != ours.disk_size || !str_eq(theirs->sha256, ours.sha256))) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "Device \"%s\" cannot move live: %s has other contents on the target", request.device,
                           part_text(disk, "source"));
    }
    arena_clear(&arena);
    return status;
}

static int compare_disk(struct sender *sender, const json_t *disk, struct error *err)
{
    for (int64_t offset = 0, size = 1; offset < size; offset += HOST_DISK_PIECE_BYTES) {
        if (compare_piece(sender, disk, offset, &size, err) != STATUS_OK) {
            return (int)err->code;
        }
        sender->progress.disk_done = offset;
        sender->progress.disk_total = size;
        if (note_progress(sender, sender->mark + 1, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The guest has cached parts of them, so it must find the same contents on the target. */
static int compare_host_disks(struct sender *sender, struct error *err)
{
    json_t *disks = sender->runtime->list_host_disks(&sender->work.machine);
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(disks) && status == STATUS_OK; i++) {
        status = compare_disk(sender, json_array_get(disks, i), err);
    }
    json_decref(disks);
    return status;
}

/* ---- the disks ---- */

/* A relay's failure explains that of its mirror, so it comes first. */
static int look_at_disks(struct sender *sender, bool *in_sync, struct error *err)
{
    struct relay_progress relays = {.copied = true};
    struct mirror_progress mirrors;
    for (size_t i = 0; i < sender->relay_count; i++) {
        if (disk_relay__look(sender->relays[i], &relays, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (sender->runtime->look_at_mirrors(&sender->work.machine, &mirrors, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mirrors.count != json_array_size(sender->disks) || mirrors.ended > 0) {
        return error_set(err, STATUS_ABORTED, "The copy of a disk has ended early");
    }
    sender->progress.disk_done = relays.done;
    sender->progress.disk_total = relays.total;
    sender->disk_position = relays.position;
    *in_sync = mirrors.in_sync == mirrors.count && relays.copied;
    return STATUS_OK;
}

static int start_mirror(struct sender *sender, const json_t *disk, struct error *err)
{
    Covey__Internal__V1__DiskFrame first = COVEY__INTERNAL__V1__DISK_FRAME__INIT;
    int file = -1, socket = -1;
    int64_t size = 0;
    if (sender->runtime->measure_disk(&sender->work.machine, disk, &size, err) != STATUS_OK) {
        return (int)err->code;
    }
    first.machine = &sender->arriving;
    first.disk = (char *)part_text(disk, "name");
    first.differences = sender->sending->differences;
    struct disk_relay *relay = sender->runtime->open_disk(disk, false, &file, err) == STATUS_OK
                                   ? disk_relay__open(sender->channel, &first, file, size, &socket, err)
                                   : NULL;
    if (relay == NULL) {
        return (int)err->code;
    }
    sender->relays[sender->relay_count++] = relay;
    const int status = sender->runtime->start_mirror(&sender->work.machine, disk, socket, err);
    close(socket);
    if (status != STATUS_OK) {
        return status;
    }
    return disk_relay__start(relay, err);
}

/* Returns the ID of the volume that has the disk on the target, or NULL for the firmware's variables. */
static const char *find_new_volume(const InstanceSpec *target, const json_t *disk)
{
    const char *device = part_text(disk, "device");
    if (json_is_true(json_object_get(disk, "root"))) {
        return !str_empty(device) ? target->volume : NULL;
    }
    for (size_t i = 0; i < target->n_volumes; i++) {
        if (str_eq(target->volumes[i]->device, device) && target->volumes[i]->volume != NULL) {
            return target->volumes[i]->volume->id;
        }
    }
    return NULL;
}

/* QEMU flushes its disks before it sends the last of its state, and the target writes only after the decision. */
static int omit_shared_disks(struct sender *sender, struct error *err)
{
    for (size_t i = json_array_size(sender->disks); i > 0; i--) {
        const json_t *disk = json_array_get(sender->disks, i - 1);
        const char *id = find_new_volume(sender->sending->target, disk);
        bool shared = false;
        if (id != NULL && raw_image__is_shared(part_text(disk, "directory"), id, &shared, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (shared) {
            json_array_remove(sender->disks, i - 1);
        }
    }
    return STATUS_OK;
}

static int copy_disks(struct sender *sender, struct error *err)
{
    if (json_array_size(sender->disks) == 0) {
        return error_set(err, STATUS_INTERNAL, "The record of the instance's devices is missing");
    }
    if (omit_shared_disks(sender, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(sender->disks); i++) {
        if (start_mirror(sender, json_array_get(sender->disks, i), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    crash_point("machine-move:mirroring");
    for (bool in_sync = false; look_at_disks(sender, &in_sync, err) == STATUS_OK;) {
        if (in_sync) {
            return STATUS_OK;
        }
        if (follow(sender, sender->disk_position, err) != STATUS_OK) {
            break;
        }
    }
    return (int)err->code;
}

/* For a paused guest. The target flushes the disks in the background. */
static int finish_disks(const struct sender *sender, struct error *err)
{
    crash_point("machine-move:paused");
    if (sender->runtime->finish_mirrors(&sender->work.machine, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < sender->relay_count; i++) {
        disk_relay__finish(sender->relays[i]);
    }
    return STATUS_OK;
}

static int await_disks(const struct sender *sender, struct error *err)
{
    for (size_t i = 0; i < sender->relay_count; i++) {
        if (disk_relay__await(sender->relays[i], (int64_t)TARGET_CALL_MS_MAX * host_patience, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the memory ---- */

static int start_memory(struct sender *sender, int64_t pause_ms, struct error *err)
{
    const struct part_owner *machine = &sender->work.machine;
    int socket = -1;
    sender->memory = sender->runtime->track_memory(machine);
    atomic_store(&sender->trims, true);
    if (sender->runtime->allow_pause(machine, pause_ms, err) != STATUS_OK ||
        open_tunnel(sender, &socket, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = sender->runtime->send_state(machine, socket, err);
    close(socket);
    sender->marked_at = 0; /* the wait for the guest to release its config share is no stall */
    return status;
}

static int steer_memory(struct sender *sender, struct move_pace *pace, const struct state_progress *state,
                        struct error *err)
{
    bool in_sync = false;
    sender->progress.memory_left = state->left;
    sender->progress.memory_total = state->total;
    sender->progress.passes = state->passes;
    sender->progress.throttle_percent = state->throttle_percent;
    if (move_pace_follow(pace, state->passes, state->throttle_percent, time_mono_ms()) &&
        sender->runtime->allow_pause(&sender->work.machine, pace->pause_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (look_at_disks(sender, &in_sync, err) != STATUS_OK) {
        return (int)err->code;
    }
    return follow(sender, state->sent + atomic_load(&sender->trim_steps), err);
}

/* Returns when QEMU has paused the guest. */
static int copy_memory(struct sender *sender, struct error *err)
{
    struct move_pace pace = MOVE_PACE_INIT;
    if (call_target(sender, "FlushMachine", err) != STATUS_OK ||
        start_memory(sender, pace.pause_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("machine-move:sending");
    for (struct state_progress state;
         sender->runtime->look_at_state(&sender->work.machine, &state, err) == STATUS_OK;) {
        if (state.step == STATE_HALTED) {
            atomic_store(&sender->trims, false);
            return STATUS_OK;
        }
        if (steer_memory(sender, &pace, &state, err) != STATUS_OK) {
            break;
        }
    }
    return (int)err->code;
}

/* QEMU lets the guest continue if it fails to write even the last byte, so the target's word does not suffice. */
static int send_rest(struct sender *sender, struct error *err)
{
    if (sender->runtime->finish_state(&sender->work.machine, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (struct state_progress state;
         sender->runtime->look_at_state(&sender->work.machine, &state, err) == STATUS_OK;) {
        if (state.step == STATE_COMPLETE) {
            return STATUS_OK;
        }
        if (follow(sender, state.sent, err) != STATUS_OK) {
            break;
        }
    }
    return (int)err->code;
}

/* ---- the steps ---- */

static int send_to_member(struct sender *sender, struct error *err)
{
    if (compare_host_disks(sender, err) != STATUS_OK || copy_disks(sender, err) != STATUS_OK ||
        copy_memory(sender, err) != STATUS_OK || finish_disks(sender, err) != STATUS_OK ||
        send_rest(sender, err) != STATUS_OK || call_target(sender, "ConfirmMachine", err) != STATUS_OK) {
        return (int)err->code;
    }
    return await_disks(sender, err);
}

/* The guest's flushes reach only the disk that it uses, so it must not run between the copy's flush and the pivot. */
static int send_to_pool(struct sender *sender, struct error *err)
{
    const struct part_owner *machine = &sender->work.machine;
    const char *directory = part_text(sender->record, "directory");
    json_t *copies = machine_move__list_new_root(machine, directory);
    const bool sent = copy_disks(sender, err) == STATUS_OK && sender->runtime->flush_disks(copies, err) == STATUS_OK &&
                      sender->runtime->pause(machine, err) == STATUS_OK && finish_disks(sender, err) == STATUS_OK &&
                      await_disks(sender, err) == STATUS_OK &&
                      sender->runtime->prepare_pivot(machine, copies, directory, err) == STATUS_OK;
    json_decref(copies);
    return sent ? STATUS_OK : (int)err->code;
}

/* The entry is busy meanwhile, so that no copy of a volume has the machine paused. */
static int write_record(const struct sender *sender, struct error *err)
{
    struct host *host = sender->work.machine.host;
    AUTO(host_job_end) struct host_job *job = NULL;
    if (host_job_begin(host, (struct host_job_request){.spec = sender->sending->spec}, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *one = job->instance;
    const int power = instances__look(host, one, NULL);
    json_object_set_new(sender->record, "paused", json_boolean(power == INSTANCE_FROZEN));
    int status = power == INSTANCE_RUNNING || power == INSTANCE_FROZEN
                     ? unsettled_move__admit(host, one->key, NULL, err)
                     : error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is not running");
    if (status == STATUS_OK) {
        status = unsettled_move__write(host, one->key, sender->record, err);
    }
    return status;
}

static int run_sender(struct sender *sender, int (*send)(struct sender *sender, struct error *err), struct error *err)
{
    const struct part_owner *machine = &sender->work.machine;
    struct error why = ERROR_INIT;
    json_object_set_new(sender->record, "move", json_string(sender->work.move));
    if (write_record(sender, err) != STATUS_OK) {
        return (int)err->code;
    }
    sender->relays = xcalloc(json_array_size(sender->disks) + 1, sizeof(struct disk_relay *));
    const bool sent = send(sender, err) == STATUS_OK;
    if (!sent) {
        explain_failure(sender, err);
    }
    for (size_t i = 0; i < sender->relay_count; i++) {
        disk_relay__destroy(sender->relays[i]);
    }
    free(sender->relays);
    const bool has_sent_state = sender->tunnel != NULL;
    atomic_store(&sender->trims, false);
    tunnel__destroy(sender->tunnel);
    if (sender->memory != NULL) {
        sender->runtime->close_memory(sender->memory);
    }
    if (sent) {
        crash_point("machine-move:sent");
        return STATUS_OK;
    }
    if (machine_move__resume_source(machine, sender->record, has_sent_state, &why) !=
        STATUS_OK) { /* the decision tries again */
        log_error("machine.resume", "instance=%s text=\"%s\"", machine->key, why.text);
    } else if (machine_move__has_exited(machine)) {
        return error_set(err, STATUS_ABORTED, "The virtual machine has powered off or crashed during the move");
    }
    return (int)err->code;
}

/* `address` is NULL for this member. After a success, call end_sender(). */
static int begin_sender(struct sender *sender, struct host *host, const struct machine_sending *sending,
                        const char *address, struct error *err)
{
    *sender = (struct sender){.sending = sending,
                              .runtime = machine_move__runtime(host),
                              .arriving = COVEY__INTERNAL__V1__ARRIVING_MACHINE__INIT};
    if (machine_move__begin(&sender->work, host, sending->spec, sending->move, err) != STATUS_OK) {
        return (int)err->code;
    }
    sender->arriving.project = sending->spec->project;
    sender->arriving.name = sending->spec->name;
    sender->arriving.move = (char *)sending->move;
    sender->channel = host->config.channel != NULL ? host->config.channel(host->config.ud, address) : NULL;
    if (sender->channel == NULL) {
        machine_move__end(&sender->work);
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member at %s cannot be reached",
                         address != NULL ? address : "its own socket");
    }
    sender->disks = sender->runtime->list_disks(&sender->work.machine);
    return STATUS_OK;
}

static void end_sender(struct sender *sender)
{
    rpc_channel_unref(sender->channel);
    json_decref(sender->record);
    json_decref(sender->disks);
    machine_move__end(&sender->work);
}

int machine_move__send(struct host *host, const struct machine_sending *sending, const char *address, struct error *err)
{
    struct sender sender;
    if (begin_sender(&sender, host, sending, address, err) != STATUS_OK) {
        return (int)err->code;
    }
    sender.record = json_pack("{s:s}", "role", MOVE_SOURCE);
    const int status = run_sender(&sender, send_to_member, err);
    end_sender(&sender);
    return status;
}

int machine_move__mirror(struct host *host, const struct machine_sending *sending, struct error *err)
{
    const InstanceSpec *target = sending->target;
    struct sender sender;
    char *directory = NULL;
    if (begin_sender(&sender, host, sending, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = json_array_size(sender.disks); i > 0; i--) {
        if (!json_is_true(json_object_get(json_array_get(sender.disks, i - 1), "root"))) {
            json_array_remove(sender.disks, i - 1);
        }
    }
    int status = volumes__root(host, target, &directory, err);
    if (status == STATUS_OK) {
        sender.record =
            json_pack("{s:s, s:s, s:s}", "role", MOVE_BOTH, "volume", target->volume, "directory", directory);
        status = run_sender(&sender, send_to_pool, err);
    }
    free(directory);
    end_sender(&sender);
    return status;
}
