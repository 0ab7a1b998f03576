/* See live_service.h. The handlers run on worker threads. A transfer is a task with a thread of its own, which the
 * leader polls. */
#include "live_service.h"

#include "covey/internal/v1/live_move.rpc.h"
#include "machine_move.h"
#include "moved_console.h"
#include "proto/rpc/codec.h"
#include "server/agent/devices/devices.h"
#include "server/agent/network/moved_leases.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/step.h"
#include "transfers_state.h"
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    PROGRESS_MS = 500,        /* between two responses of SendMachine */
    ABANDONED_MS = 10000,     /* without a call of SendMachine, after which the transfer is cancelled */
    REMEMBERED_MS = 60000,    /* the result of a task is kept so long after the last call */
    REPORTED_PAUSE_MS = 3000, /* a longer pause is a health condition */
};

typedef Covey__Internal__V1__LiveMove LiveMove;
typedef Covey__Internal__V1__SendMachineRequest SendRequest;

/* The lock of transfers protects all fields. */
struct live_task {
    struct live_task *next;
    char id[37];
    bool running;
    struct error result;
    struct machine_progress progress;
    int64_t called_ms;
};

struct sender {
    struct host *host;
    struct live_task *task;
    struct arena arena;
    const SendRequest *request;
};

/* ---- tasks ---- */

static int check_move(const LiveMove *move, struct error *err)
{
    if (move == NULL || !uuid_valid(move->id)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The ID of a live move must be a UUID");
    }
    return instances__check_spec(move->spec, err);
}

/* With the lock. */
static struct live_task *find_task(const struct host *host, const char *id)
{
    struct live_task *task = host->transfers->live_tasks;
    while (task != NULL && !str_eq(task->id, id)) {
        task = task->next;
    }
    return task;
}

static void forget_tasks(struct host *host, int64_t before_ms)
{
    transfers__lock(host);
    for (struct live_task **link = &host->transfers->live_tasks; *link != NULL;) {
        struct live_task *task = *link;
        if (!task->running && task->called_ms < before_ms) {
            *link = task->next;
            free(task);
        } else {
            link = &task->next;
        }
    }
    transfers__unlock(host);
}

/* ---- preparing ---- */

static int add_lease(struct host *host, const json_t *nic, struct arena *arena,
                     Covey__Internal__V1__MachineHardware *out, struct error *err)
{
    const char *network = part_text(nic, "network"), *hwaddr = part_text(nic, "hwaddr"), *address = NULL;
    const int status = moved_leases__find(host, network, hwaddr, arena, &address, err);
    if (status != STATUS_OK || address == NULL) {
        return status;
    }
    Covey__Internal__V1__MovedLease *lease = arena_alloc(arena, sizeof *lease);
    covey__internal__v1__moved_lease__init(lease);
    lease->network = arena_strdup(arena, network);
    lease->hwaddr = arena_strdup(arena, hwaddr);
    lease->address = (char *)address;
    out->leases = arena_grow(arena, out->leases, out->n_leases, sizeof(void *));
    out->leases[out->n_leases++] = lease;
    return STATUS_OK;
}

static int list_leases(struct host *host, const InstanceSpec *spec, struct arena *arena,
                       Covey__Internal__V1__MachineHardware *out, struct error *err)
{
    char *key = instances__key(spec->project, spec->name);
    json_t *parts = devices__recorded(host, key, "now");
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(parts) && status == STATUS_OK; i++) {
        if (parts__kind(json_array_get(parts, i)) == &nic_part) {
            status = add_lease(host, json_array_get(parts, i), arena, out, err);
        }
    }
    json_decref(parts);
    free(key);
    return status;
}

static int describe_machine(struct rpc_call *call, const LiveMove *request,
                            Covey__Internal__V1__MachineHardware **response, struct error *err, void *ud)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const char *layout = NULL;
    if (check_move(request, err) != STATUS_OK ||
        host_job_begin(ud, (struct host_job_request){.spec = request->spec, .call = call}, &job, err) != STATUS_OK ||
        machine_move__describe(job, rpc_arena(call), &layout, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__machine_hardware__init(*response);
    (*response)->description = (char *)layout;
    return list_leases(ud, request->spec, rpc_arena(call), *response, err);
}

static int check_machine(struct rpc_call *call, const Covey__Internal__V1__MachineHardware *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    return machine_move__check(ud, request->description, rpc_arena(call), err);
}

static int adopt_leases(struct host *host, const Covey__Internal__V1__MachineHardware *hardware, struct arena *arena,
                        struct error *err)
{
    for (size_t i = 0; i < hardware->n_leases; i++) {
        const Covey__Internal__V1__MovedLease *lease = hardware->leases[i];
        if (moved_leases__adopt(host, lease->network, lease->hwaddr, lease->address, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int await_machine(struct rpc_call *call, const Covey__Internal__V1__AwaitMachineRequest *request,
                         Covey__Internal__V1__StartInstanceResponse **response, struct error *err, void *ud)
{
    if (check_move(request->move, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__Internal__V1__MachineHardware *hardware = request->hardware;
    if (hardware == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The request has no hardware");
    }
    moved_console__expect(ud, request->move->spec);
    /* The filters of a NIC are set up for the address that it has leased. A fixed one can be leased only afterwards. */
    if ((request->move->spec->isolated && adopt_leases(ud, hardware, rpc_arena(call), err) != STATUS_OK) ||
        machine_move__receive(ud, request->move->spec, request->move->id, hardware->description, rpc_arena(call),
                              response, err) != STATUS_OK) {
        return (int)err->code;
    }
    return adopt_leases(ud, hardware, rpc_arena(call), err);
}

/* ---- sending ---- */

static bool note_progress(void *ud, const struct machine_progress *progress)
{
    const struct sender *sender = ud;
    transfers__lock(sender->host);
    sender->task->progress = *progress;
    const bool wanted = time_mono_ms() - sender->task->called_ms < (int64_t)ABANDONED_MS * host_patience;
    transfers__unlock(sender->host);
    return wanted;
}

static void free_sender(struct sender *sender)
{
    arena_clear(&sender->arena);
    free(sender);
}

static void run_sender(struct host *host, void *arg)
{
    struct sender *sender = arg;
    const SendRequest *request = sender->request;
    const struct machine_sending sending = {
        request->move->spec, request->move->id, request->differences, note_progress, sender, request->target};
    struct error err = ERROR_INIT;
    const int status = str_empty(request->target_address)
                           ? machine_move__mirror(host, &sending, &err)
                           : machine_move__send(host, &sending, request->target_address, &err);
    if (status == STATUS_OK) {
        err = (struct error)ERROR_INIT;
    } else if (status == STATUS_UNAVAILABLE || status == STATUS_CANCELLED || status == STATUS_UNKNOWN) {
        err.code = STATUS_ABORTED; /* the leader would take those for failures of its own call */
    }
    transfers__lock(host);
    sender->task->running = false;
    sender->task->result = err;
    pthread_cond_broadcast(&host->transfers->lock.changed);
    transfers__unlock(host);
    free_sender(sender);
}

/* With the lock. */
static int start_task(struct host *host, const SendRequest *request, struct error *err)
{
    struct live_task *task = xcalloc(1, sizeof *task);
    struct sender *sender = xcalloc(1, sizeof *sender);
    *sender = (struct sender){.host = host, .task = task};
    arena_init(&sender->arena);
    sender->request = (const SendRequest *)codec_copy(&request->base, &sender->arena);
    if (host__thread(host, run_sender, sender, err) != STATUS_OK) {
        free_sender(sender);
        free(task);
        return (int)err->code;
    }
    *task = (struct live_task){.next = host->transfers->live_tasks, .running = true, .called_ms = time_mono_ms()};
    snprintf(task->id, sizeof task->id, "%s", request->move->id);
    host->transfers->live_tasks = task;
    return STATUS_OK;
}

/* With the lock. */
static int follow_task(struct host *host, const SendRequest *request, Covey__Internal__V1__SendMachineResponse *out,
                       struct error *err)
{
    struct live_task *task = find_task(host, request->move->id);
    if (task == NULL && request->first) {
        return start_task(host, request, err);
    }
    if (task == NULL) {
        return error_set(err, STATUS_ABORTED, "The daemon of the machine's member was restarted during the move");
    }
    const int64_t until_ms = time_mono_ms() + PROGRESS_MS;
    task->called_ms = time_mono_ms(); /* this also keeps the task while the lock is released */
    for (int64_t left_ms = PROGRESS_MS; task->running && left_ms > 0; left_ms = until_ms - time_mono_ms()) {
        waitable_lock_wait(&host->transfers->lock, left_ms);
    }
    out->paused = !task->running;
    if (out->paused && task->result.code != STATUS_OK) {
        *err = task->result;
        return (int)err->code;
    }
    const struct machine_progress *progress = &task->progress;
    out->memory = progress->memory_total > 0;
    out->total_bytes = out->memory ? progress->memory_total : progress->disk_total;
    out->remaining_bytes = out->memory ? progress->memory_left : progress->disk_total - progress->disk_done;
    out->throttle_percent = progress->throttle_percent;
    return STATUS_OK;
}

static int send_machine(struct rpc_call *call, const SendRequest *request,
                        Covey__Internal__V1__SendMachineResponse **response, struct error *err, void *ud)
{
    if (check_move(request->move, err) != STATUS_OK || instances__check_spec(request->target, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__send_machine_response__init(*response);
    transfers__lock(ud);
    const int status = follow_task(ud, request, *response, err);
    transfers__unlock(ud);
    return status;
}

/* ---- settling ---- */

static int settle_machine(struct rpc_call *call, const Covey__Internal__V1__SettleMachineRequest *request,
                          Covey__Internal__V1__SettleMachineResponse **response, struct error *err, void *ud)
{
    const LiveMove *move = request->move;
    bool alive = false;
    if (check_move(move, err) != STATUS_OK ||
        machine_move__settle(ud, move->spec, move->id, request->switched, &alive, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__settle_machine_response__init(*response);
    (*response)->status_code = alive ? instances__status(ud, move->spec, &(*response)->pid) : INSTANCE_STOPPED;
    return STATUS_OK;
}

static int pull_console_log(struct rpc_call *call, const Covey__Internal__V1__PullInstanceRequest *request,
                            Covey__V1__Empty **response, struct error *err, void *ud)
{
    return moved_console__pull(ud, request, err);
}

void live_service__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_LiveMoveAgent, DescribeMachine, describe_machine),
        RPC_METHOD(Internal_LiveMoveAgent, CheckMachine, check_machine),
        RPC_METHOD(Internal_LiveMoveAgent, AwaitMachine, await_machine),
        RPC_METHOD(Internal_LiveMoveAgent, SendMachine, send_machine),
        RPC_METHOD(Internal_LiveMoveAgent, SettleMachine, settle_machine),
        RPC_METHOD(Internal_LiveMoveAgent, PullConsoleLog, pull_console_log),
    };
    rpc_bind("covey.internal.v1.LiveMoveAgent", bindings, countof(bindings), host);
}

/* ---- the watcher's tick ---- */

void live_service__tick(struct host *host)
{
    struct arena arena;
    size_t count = 0, paused = 0;
    arena_init(&arena);
    const struct unsettled_machine *machines = machine_move__list(host, &arena, &count);
    struct condition *conditions = arena_alloc(&arena, (count + 1) * sizeof *conditions);
    for (size_t i = 0; i < count; i++) {
        if (machines[i].paused_ms >= REPORTED_PAUSE_MS) {
            conditions[paused++] =
                (struct condition){.kind = WARNING_LIVE_MOVE,
                                   .object = CONDITION_INSTANCE,
                                   .project = machines[i].project,
                                   .name = machines[i].name,
                                   .cause = "It is paused here until the leader sends the outcome of its live move"};
        }
    }
    conditions_replace(WARNING_LIVE_MOVE, false, conditions, paused);
    arena_clear(&arena);
    forget_tasks(host, time_mono_ms() - REMEMBERED_MS);
}

void live_service__free(struct host *host)
{
    forget_tasks(host, INT64_MAX);
}
