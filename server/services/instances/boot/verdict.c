/* Decides from the database whether an instance that was started without a leader runs on. On the leader. */
#include "private.h"

#include "server/cluster/failover_mark.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/run/lifecycle.h"
#include "server/services/volumes/devices.h"

typedef Covey__Internal__V1__ReportStartResponse Verdict;

struct decision {
    const Covey__Internal__V1__ReportStartRequest *request;
    struct arena *arena;
    struct instance *instance; /* NULL unless it runs on */
    Verdict *verdict;
};

/* The boot would start an instance with boot.autostart=true again at once. */
static bool should_run(const struct instance *instance)
{
    const enum power_state state = instance->power.state;
    return power_should_run(state) ||
           (state != POWER_STOPPING && config_flag(&instance->expanded.config, "boot.autostart", false) != 0);
}

static bool is_replaced(const struct instance *instance, const BootEntry *started)
{
    const BootEntry now = boot__identify(instance);
    return instance->phase != PHASE_CREATED || !boot__is_same(&now, started);
}

static int read_verdict(struct sql *sql, void *ud, struct error *err)
{
    struct decision *in = ud;
    const BootEntry *entry = in->request->entry;
    struct instance *instance = NULL;
    struct error why = ERROR_INIT;
    bool is_evacuated = false;
    const char *lacking = NULL;
    in->instance = NULL;
    covey__internal__v1__report_start_response__init(in->verdict);
    const int status = instance_load(sql, entry->project, entry->name, in->arena, &instance, &why);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = why;
        return status;
    }
    if (status == STATUS_NOT_FOUND || is_replaced(instance, entry)) { /* its successor may have the same addresses */
        in->verdict->stop_reason = "it was deleted or replaced";
        in->verdict->final_stop = true;
        return STATUS_OK;
    }
    if (member_in_maintenance(sql, instance->member, &is_evacuated, err) != STATUS_OK ||
        volumes_lacking(sql, instance->project_id, instance->member, &instance->expanded.devices, in->arena, &lacking,
                        err) != STATUS_OK) {
        return (int)err->code;
    }
    if (lacking != NULL) { /* it would write to the lost copy */
        in->verdict->stop_reason = arena_printf(in->arena, "its volume %s was given up or replaced", lacking);
        return STATUS_OK;
    }
    if (should_run(instance) && !is_evacuated) {
        in->instance = instance;
        return STATUS_OK;
    }
    in->verdict->final_stop = !should_run(instance);
    in->verdict->stop_reason = should_run(instance) ? "an administrator has evacuated its member" : "it was stopped";
    in->verdict->timeout_ms = instance_shutdown_s(&instance->expanded.config) * 1000;
    in->verdict->generation = instance->power.generation;
    return STATUS_OK;
}

/* A request may have been accepted since the first read. */
static int write_verdict(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct decision *in = ud;
    const int status = read_verdict(sql, ud, err);
    if (status != STATUS_OK || in->instance == NULL) {
        return status;
    }
    return instance_adopt_start(sql, in->instance, in->request->started, err);
}

int boot__report_start(struct rpc_call *call, const Covey__Internal__V1__ReportStartRequest *request,
                       Verdict **response, struct error *err, void *ud)
{
    struct decision in = {.request = request, .arena = rpc_arena(call)};
    if (request->entry == NULL || request->started == NULL) {
        return error_invalid(err, "entry", "The instance and the result of its start are required");
    }
    *response = in.verdict = arena_alloc(in.arena, sizeof *in.verdict);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_verdict, &in, NULL, err);
    if (status != STATUS_OK || in.instance == NULL) {
        return status;
    }
    AUTO(job_end) struct job *job = job_try(JOB_CHECK, in.instance->id);
    if (job == NULL) { /* the member must look at the instance again afterwards */
        return error_because(err, CAUSE_BUSY, STATUS_FAILED_PRECONDITION, "Instance is busy with another operation");
    }
    if (daemon_write(the_daemon, NULL, write_verdict, &in, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.instance != NULL) {
        instance_nics_publish(in.instance->id);
        instance_event("instance-started", in.instance, NULL, NULL);
    }
    return STATUS_OK;
}
