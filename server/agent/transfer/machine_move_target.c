/* The target of a live move: starts the waiting QEMU, and serves covey.internal.v1.MachineStreams. See machine_move.h.
 * The handlers run on the agent's worker threads. */
#include "machine_move_private.h"

#include "covey/internal/v1/machine_stream.rpc.h"
#include "disk_digests.h"
#include "disk_relay.h"
#include "server/agent/instance/instance.h"
#include "server/agent/registry/exit_reason.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/system/step.h"
#include "server/agent/system/threads.h"
#include "tunnel.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <unistd.h>

typedef Covey__Internal__V1__ArrivingMachine ArrivingMachine;
typedef Covey__Internal__V1__TunnelFrame Frame;

enum { LOOK_MS = 200, LOAD_MS_MAX = 25 * 1000 /* below the source's limit for the call */ };

/* ---- the start ---- */

static int begin_waiting(const struct runtime_start *start, void *ud, struct error *err)
{
    return unsettled_move__write(start->view->host, start->view->key, ud, err);
}

static int start_waiting(const struct move_work *work, const InstanceSpec *spec, const json_t *layout,
                         struct arena *arena, Covey__Internal__V1__StartInstanceResponse **out, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    AUTO(free_memory) char *progress = NULL;
    if (instances__begin_start(work->machine.host, spec, NULL, &job, &progress, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (job == NULL) { /* only a container's root takes time to prepare */
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only virtual machines can move live");
    }
    json_t *record = json_pack("{s:s, s:s, s:b}", "move", work->move, "role", MOVE_TARGET, "paused",
                               json_is_true(json_object_get(layout, "paused")));
    const struct runtime_arrival arrival = {layout, true, work->move, begin_waiting, record};
    const int status = instances__start(job, spec, &arrival, arena, out, err);
    json_decref(record);
    if (status == STATUS_OK) { /* if this QEMU exits, no machine has crashed */
        exit_reason__record_stop(work->machine.host, work->machine.key);
    }
    return status;
}

/* Returns NULL with an error. */
static json_t *parse_layout(const char *text, struct error *err)
{
    json_t *layout = json_loads(text, 0, NULL);
    if (!json_is_object(layout)) {
        json_decref(layout);
        error_set(err, STATUS_INVALID_ARGUMENT, "The machine's layout is not a JSON object");
        return NULL;
    }
    return layout;
}

int machine_move__check(struct host *host, const char *layout, struct arena *arena, struct error *err)
{
    json_t *parsed = parse_layout(layout, err);
    const int status = parsed != NULL ? machine_move__runtime(host)->check_host(parsed, arena, err) : (int)err->code;
    json_decref(parsed);
    return status;
}

int machine_move__receive(struct host *host, const InstanceSpec *spec, const char *move, const char *layout,
                          struct arena *arena, Covey__Internal__V1__StartInstanceResponse **out, struct error *err)
{
    struct move_work work;
    if (machine_move__begin(&work, host, spec, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *parsed = parse_layout(layout, err);
    const int status = parsed != NULL ? start_waiting(&work, spec, parsed, arena, out, err) : (int)err->code;
    json_decref(parsed);
    machine_move__end(&work);
    return status;
}

/* ---- the source's calls ---- */

/* Returns the key of the machine if it is waiting for this move, or NULL. The caller frees it. A caller that passes
 * `new_root` also serves moves between pools. It frees *new_root, which stays NULL for other moves. */
static char *find_receiver(struct host *host, const ArrivingMachine *machine, char **new_root, struct error *err)
{
    InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    if (machine == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Request has no instance");
        return NULL;
    }
    spec.project = machine->project;
    spec.name = machine->name;
    if (instances__check_spec(&spec, err) != STATUS_OK) {
        return NULL;
    }
    char *key = instances__key(spec.project, spec.name);
    json_t *record = unsettled_move__read(host, key);
    const bool pivots = new_root != NULL && str_eq(part_text(record, "role"), MOVE_BOTH);
    const bool waits =
        (pivots || str_eq(part_text(record, "role"), MOVE_TARGET)) && str_eq(part_text(record, "move"), machine->move);
    if (waits && pivots) {
        *new_root = xstrdup(part_text(record, "directory"));
    }
    json_decref(record);
    if (!waits) {
        free(key);
        error_set(err, STATUS_FAILED_PRECONDITION, "The target is not waiting for this virtual machine");
        return NULL;
    }
    return key;
}

static char *find_waiting(struct host *host, const ArrivingMachine *machine, struct error *err)
{
    return find_receiver(host, machine, NULL, err);
}

/* Takes the status of a request to the waiting QEMU, which exits if it cannot load the state. */
static int explain(const struct part_owner *machine, int status, struct error *err)
{
    if (status == STATUS_OK || (status != STATUS_UNAVAILABLE && err->cause != CAUSE_NOBODY_THERE)) {
        return status;
    }
    registry__lock(machine->host);
    const struct instance *one = instances__find(machine->host, machine->key);
    char *logs = xasprintf("%s/logs/%s", machine->host->state_dir, one != NULL ? one->volume : "");
    registry__unlock(machine->host);
    machine_move__runtime(machine->host)->explain_exit(logs, "QEMU has exited on the target", err);
    free(logs);
    return (int)err->code;
}

/* Returns a socket, or -1. */
static int connect_memory(const struct part_owner *machine, struct error *err)
{
    int ours = -1, theirs = -1;
    if (tunnel__make_pair(&ours, &theirs, err) != STATUS_OK) {
        return -1;
    }
    if (machine_move__runtime(machine->host)->receive_state(machine, theirs, err) != STATUS_OK) {
        close(ours);
        ours = -1;
    }
    close(theirs);
    return ours;
}

static int serve_tunnel(struct rpc_call *call, const Frame *unused, Frame **response, struct error *err, void *ud)
{
    ProtobufCMessage *message = NULL;
    if (rpc_recv(call, &message, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    const Frame *first = (const Frame *)message;
    char *key = find_waiting(ud, first->machine, err);
    if (key == NULL) {
        return (int)err->code;
    }
    const struct part_owner machine = {ud, key, 0};
    const int socket = connect_memory(&machine, err);
    const int status = explain(&machine, socket >= 0 ? STATUS_OK : (int)err->code, err);
    free(key);
    if (status != STATUS_OK) {
        return status;
    }
    Frame accepted = COVEY__INTERNAL__V1__TUNNEL_FRAME__INIT;
    rpc_send(call, &accepted.base, ERROR_IGNORED); /* the tunnel of a failed call ends at once */
    struct tunnel *tunnel = tunnel__start(call, socket, (struct tunnel_hook){0}, err);
    if (tunnel == NULL) {
        return (int)err->code;
    }
    tunnel__wait(tunnel);
    tunnel__destroy(tunnel);
    return STATUS_OK;
}

static int open_disk(struct host *host, const ArrivingMachine *arriving, const char *name, bool writable, int *file,
                     struct error *err)
{
    const struct runtime_live_move *runtime = machine_move__runtime(host);
    char *new_root = NULL, *key = find_receiver(host, arriving, &new_root, err);
    if (key == NULL) {
        return (int)err->code;
    }
    const struct part_owner machine = {host, key, 0};
    json_t *disks = new_root != NULL ? machine_move__list_new_root(&machine, new_root) : runtime->list_disks(&machine);
    size_t i = 0;
    while (i < json_array_size(disks) && !str_eq(part_text(json_array_get(disks, i), "name"), name)) {
        i++;
    }
    const int status = i < json_array_size(disks)
                           ? runtime->open_disk(json_array_get(disks, i), writable, file, err)
                           : error_set(err, STATUS_FAILED_PRECONDITION, "The target does not have this disk");
    json_decref(disks);
    free(new_root);
    free(key);
    return status;
}

/* In the call's arena, like its messages. */
struct disk_call {
    struct rpc_call *call;
    int file;
    const Covey__Internal__V1__DiskFrame *first; /* NULL for digests */
    ProtobufCBinaryData key;
};

static void serve_disk(struct host *host, void *arg)
{
    const struct disk_call *disk = arg;
    struct error err = ERROR_INIT;
    const int status = disk->first != NULL ? disk_relay__receive(disk->call, disk->file, disk->first, &err)
                                           : disk_digests__serve(disk->call, disk->file, disk->key, &err);
    close(disk->file);
    rpc_settle(disk->call, NULL, status, &err);
}

/* All disks of a machine arrive until its move ends, and would leave no worker for that end. Each gets a thread. */
static int start_disk(struct host *host, const ArrivingMachine *machine, const char *name, struct disk_call wanted,
                      struct error *err)
{
    struct disk_call *disk = arena_memdup(rpc_arena(wanted.call), &wanted, sizeof wanted);
    if (open_disk(host, machine, name, disk->first != NULL, &disk->file, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (host__thread(host, serve_disk, disk, err) != STATUS_OK) {
        close(disk->file);
        return (int)err->code;
    }
    return RPC_LATER;
}

static int copy_disk(struct rpc_call *call, const Covey__Internal__V1__DiskFrame *unused, Covey__V1__Empty **response,
                     struct error *err, void *ud)
{
    ProtobufCMessage *message = NULL;
    if (rpc_recv(call, &message, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__Internal__V1__DiskFrame *first = (const Covey__Internal__V1__DiskFrame *)message;
    return start_disk(ud, first->machine, first->disk, (struct disk_call){.call = call, .first = first}, err);
}

static int digest_disk(struct rpc_call *call, const Covey__Internal__V1__DigestDiskRequest *request,
                       Covey__Internal__V1__DiskDigests **response, struct error *err, void *ud)
{
    return start_disk(ud, request->machine, request->disk, (struct disk_call){.call = call, .key = request->key}, err);
}

static int digest_host_disk(struct rpc_call *call, const Covey__Internal__V1__HostDiskPiece *request,
                            Covey__Internal__V1__HostDiskDigest **response, struct error *err, void *ud)
{
    struct host_disk_piece piece;
    char *key = find_waiting(ud, request->machine, err);
    if (key == NULL) {
        return (int)err->code;
    }
    const int status = machine_move__runtime(ud)->digest_host_disk(&(struct part_owner){ud, key, 0}, request->device,
                                                                   request->offset, &piece, err);
    free(key);
    if (status != STATUS_OK) {
        return status;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__host_disk_digest__init(*response);
    (*response)->disk_size = piece.disk_size;
    (*response)->sha256 = arena_strdup(rpc_arena(call), piece.sha256);
    return STATUS_OK;
}

static int flush_disks(const struct part_owner *machine, struct error *err)
{
    const struct runtime_live_move *runtime = machine_move__runtime(machine->host);
    if (runtime->probe(machine, 0, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *disks = runtime->list_disks(machine);
    const int status = runtime->flush_disks(disks, err);
    json_decref(disks);
    return status;
}

/* This asks the supervisor, because QEMU is busy for a few milliseconds after the load. It exits if that fails. */
static int await_load(const struct part_owner *machine, struct error *err)
{
    const struct runtime_live_move *runtime = machine_move__runtime(machine->host);
    const int64_t until = time_mono_ms() + (int64_t)LOAD_MS_MAX * host_patience;
    for (int64_t seen = 0; time_mono_ms() < until; runtime->wait(machine, &seen, LOOK_MS)) {
        struct guest_pause pause;
        if (runtime->probe(machine, 0, &pause, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (pause.paused) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "QEMU did not load the machine's state within %d s",
                     LOAD_MS_MAX / 1000);
}

static int complete_arrival(const struct part_owner *machine, struct error *err)
{
    if (await_load(machine, err) != STATUS_OK ||
        machine_move__runtime(machine->host)->flush_devices(machine, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("machine-move:arrived");
    return STATUS_OK;
}

static int serve(struct host *host, const ArrivingMachine *request,
                 int (*act)(const struct part_owner *machine, struct error *err), struct error *err)
{
    char *key = find_waiting(host, request, err);
    if (key == NULL) {
        return (int)err->code;
    }
    const struct part_owner machine = {host, key, 0};
    const int status = explain(&machine, act(&machine, err), err);
    free(key);
    return status;
}

static int flush_machine(struct rpc_call *call, const ArrivingMachine *request, Covey__V1__Empty **response,
                         struct error *err, void *ud)
{
    return serve(ud, request, flush_disks, err);
}

static int confirm_machine(struct rpc_call *call, const ArrivingMachine *request, Covey__V1__Empty **response,
                           struct error *err, void *ud)
{
    return serve(ud, request, complete_arrival, err);
}

void machine_move__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_MachineStreams, DigestHostDisk, digest_host_disk),
        RPC_METHOD(Internal_MachineStreams, DigestDisk, digest_disk),
        RPC_METHOD(Internal_MachineStreams, CopyDisk, copy_disk),
        RPC_METHOD(Internal_MachineStreams, Tunnel, serve_tunnel),
        RPC_METHOD(Internal_MachineStreams, FlushMachine, flush_machine),
        RPC_METHOD(Internal_MachineStreams, ConfirmMachine, confirm_machine),
    };
    rpc_bind("covey.internal.v1.MachineStreams", bindings, countof(bindings), host);
}
