/* See shutdown_state.h. */
#include "shutdown_state.h"

#include "covey/internal/v1/saved_state.rpc.h"
#include "saved_state.h"
#include "server/agent/runtimes.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/quota.h"
#include "server/model/machines/machine_support.h"
#include <stdcountof.h>

enum { REPORT_MS = 3000 }; /* enough for an election; the last members of a cluster wait this long in vain */

typedef Covey__Internal__V1__ShutdownState Report;
#define STEP(name) COVEY__INTERNAL__V1__SHUTDOWN_STATE__STEP__STEP_##name

/* ---- the leader ---- */

struct recording {
    const Report *report;
    struct arena *arena;
    int64_t host_memory;
};

static int write_step(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct recording *in = ud;
    const Report *report = in->report;
    struct instance *instance = NULL;
    if (instance_load(sql, report->project, report->name, in->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!runtimes_can_save(instance->type) || instance->member != report->member ||
        !str_eq(settings_get(&instance->own.config, MACHINE_RUN_KEY), report->run)) {
        return error_set(err, STATUS_ABORTED, "The instance was changed meanwhile");
    }
    const int64_t bytes = saved_state_bytes(instance, in->host_memory);
    if (report->step != STEP(SAVING)) {
        return report->step == STEP(SAVED) ? saved_state_record(sql, instance, bytes, err)
                                           : saved_state_forget(sql, instance, err);
    }
    if (saved_state_reserve(sql, instance, 0, bytes, err) == STATUS_OK) {
        return STATUS_OK;
    }
    err->code = err->code == STATUS_FAILED_PRECONDITION ? STATUS_RESOURCE_EXHAUSTED : err->code;
    return (int)err->code;
}

static int record_step(struct rpc_call *call, const Report *request, Covey__V1__Empty **response, struct error *err,
                       void *ud)
{
    struct recording in = {request, rpc_arena(call), saved_state_host_memory(request->member)};
    return daemon_write(the_daemon, NULL, write_step, &in, NULL, NULL, NULL, err);
}

void shutdown_state_bind(void)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_SavedStates, RecordShutdownState, record_step)};
    rpc_bind("covey.internal.v1.SavedStates", bindings, countof(bindings), NULL);
}

/* ---- the member ---- */

static int send_step(struct shutdown_states *all, const char *project, const char *name, const char *run,
                     Covey__Internal__V1__ShutdownState__Step step, struct error *err)
{
    Report report = COVEY__INTERNAL__V1__SHUTDOWN_STATE__INIT;
    ProtobufCMessage *answer = NULL;
    struct arena arena;
    if (atomic_load(&all->without_leader)) {
        return error_set(err, STATUS_UNAVAILABLE, "No leader answers");
    }
    report.project = (char *)project;
    report.name = (char *)name;
    report.member = daemon_id(the_daemon);
    report.run = (char *)run;
    report.step = step;
    arena_init(&arena);
    const int status =
        call_own_dispatcher(&(struct rpc_options){.timeout_ms = REPORT_MS}, "covey.internal.v1.SavedStates",
                            "RecordShutdownState", &report.base, &answer, &arena, err);
    arena_clear(&arena);
    if (status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED || status == STATUS_UNKNOWN) {
        atomic_store(&all->without_leader, true);
    }
    return status;
}

/* State that this shutdown has admitted, and that the database does not count. */
struct unreserved_state {
    struct unreserved_state *next;
    int64_t project, bytes;
};

struct local_check {
    struct shutdown_states *all;
    const char *project, *name;
    struct error refusal;
};

static int check_locally(struct sql *sql, void *ud, struct error *err)
{
    struct local_check *in = ud;
    struct instance *instance = NULL;
    struct machine_support host;
    if (instance_load(sql, in->project, in->name, in->all->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    runtimes_virtualization()->find_support(&host);
    struct unreserved_state *state = arena_alloc(in->all->arena, sizeof *state);
    *state = (struct unreserved_state){in->all->unreserved, instance->project_id,
                                       saved_state_bytes(instance, host.memory_bytes)};
    int64_t bytes = 0;
    for (const struct unreserved_state *one = state; one != NULL; one = one->next) {
        bytes += one->project == state->project ? one->bytes : 0;
    }
    if (quota_admit_state(sql, state->project, instance->pool_id, bytes, &in->refusal) == STATUS_OK) {
        in->all->unreserved = state;
    }
    return STATUS_OK;
}

bool shutdown_state_admit(struct shutdown_states *all, const char *project, const char *name, const char *run)
{
    struct local_check in = {all, project, name, ERROR_INIT};
    const int status = send_step(all, project, name, run, STEP(SAVING), &in.refusal);
    if (status != STATUS_OK && status != STATUS_RESOURCE_EXHAUSTED) {
        in.refusal = (struct error)ERROR_INIT;
        daemon_read(the_daemon, DB_LOCAL, check_locally, &in, NULL,
                    ERROR_IGNORED); /* an unknown quota refuses nothing */
    }
    if (in.refusal.code != STATUS_OK) {
        log_warn("instances.stop", "instance=%s project=%s error=\"%s\"", name, project, in.refusal.text);
    }
    return in.refusal.code == STATUS_OK;
}

void shutdown_state_report(struct shutdown_states *all, const char *project, const char *name, const char *run,
                           bool saved)
{
    struct error err = ERROR_INIT;
    if (send_step(all, project, name, run, saved ? STEP(SAVED) : STEP(FAILED), &err) != STATUS_OK) {
        log_info("machine.state", "instance=%s project=%s text=\"recorded when this member returns: %s\"", name,
                 project, err.text);
    }
}
