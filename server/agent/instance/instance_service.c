/* The handlers for containers, their commands, logs and templates. They run on the agent's worker threads and may
 * block. */
#include "covey/internal/v1/agent.rpc.h"
#include "exec.h"
#include "instance.h"
#include "logs.h"
#include "lost_data.h"
#include "saved_state.h"
#include "server/agent/application/application.h"
#include "server/agent/storage/quiesce.h"
#include "status_streams.h"
#include "templates.h"
#include "usage.h"
#include <stdcountof.h>

static int delete_instance(struct rpc_call *call, const InstanceSpec *request, Covey__V1__Empty **response,
                           struct error *err, void *ud)
{
    return instances__delete(ud, request, call, err);
}

static int forget_instance(struct rpc_call *call, const InstanceSpec *request, Covey__V1__Empty **response,
                           struct error *err, void *ud)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request wanted = {.kind = HOST_JOB_ROOT, .spec = request, .call = call};
    if (host_job_begin_if_known(ud, wanted, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return job != NULL ? instances__forget(job, request, err) : STATUS_OK; /* another copy may have the name */
}

static int start_instance(struct rpc_call *call, const InstanceSpec *request,
                          Covey__Internal__V1__StartInstanceResponse **response, struct error *err, void *ud)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    AUTO(free_memory) char *progress = NULL;
    if (instances__begin_start(ud, request, call, &job, &progress, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (job != NULL) {
        return saved_state__start(job, request, rpc_arena(call), response, err);
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__start_instance_response__init(*response);
    (*response)->progress = arena_strdup(rpc_arena(call), progress);
    return STATUS_OK;
}

/* The start of a forced restart would have to wait for a copy of the instance, so its stop already does. A copy
 * in a hung pool never ends. */
static enum host_job_kind kind_of_stop(const Covey__Internal__V1__StopInstanceRequest *request)
{
    const bool kills = str_empty(request->save_as_run) && (request->force || request->timeout_ms == 0);
    const bool is_urgent = request->final_stop || (request->spec != NULL && lost_data__has_hung_pool(request->spec));
    return kills && is_urgent ? HOST_JOB_FORCE_STOP : HOST_JOB_STOP;
}

static int stop_instance(struct rpc_call *call, const Covey__Internal__V1__StopInstanceRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request wanted = {.kind = kind_of_stop(request), .spec = request->spec, .call = call};
    crash_point("stop:begun");
    if (host_job_begin_if_known(ud, wanted, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(request->save_as_run)) {
        return saved_state__stop(ud, &job, request, err);
    }
    return job != NULL ? instances__stop(&job, request, call, err) : STATUS_OK;
}

static int freeze_instance(struct rpc_call *call, const Covey__Internal__V1__FreezeInstanceRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request wanted = {.kind = HOST_JOB_CONTROL, .spec = request->spec, .call = call};
    if (host_job_begin(ud, wanted, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return job->has_joined ? quiesce__set_user_pause(job, !request->unfreeze, err)
                           : instances__freeze(job, request->unfreeze, err);
}

static int follow_guest_socket(struct rpc_call *call, const InstanceSpec *request, Covey__V1__Empty **response,
                               struct error *err, void *ud)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request wanted = {.kind = HOST_JOB_CONTROL, .spec = request, .call = call};
    if (host_job_begin_if_known(ud, wanted, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return job != NULL ? guest__follow(job, request, err) : STATUS_OK;
}

static int get_instance_state(struct rpc_call *call, const InstanceSpec *request, Covey__V1__InstanceState **response,
                              struct error *err, void *ud)
{
    return state__get(ud, request, rpc_arena(call), response, err);
}

static int list_instances(struct rpc_call *call, const Covey__Internal__V1__ListInstancesRequest *request,
                          Covey__Internal__V1__ListInstancesResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__ListInstancesResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__list_instances_response__init(out);
    out->autostart_done = atomic_load(&((struct host *)ud)->autostart_done);
    host_instances_for_leader(ud, rpc_arena(call), &out->instances, &out->n_instances);
    for (size_t i = 0; i < out->n_instances; i++) {
        health__describe_status(ud, rpc_arena(call), out->instances[i]);
    }
    *response = out;
    return STATUS_OK;
}

static int get_usage(struct rpc_call *call, const Covey__Internal__V1__ListInstancesRequest *request,
                     Covey__Internal__V1__HostUsage **response, struct error *err, void *ud)
{
    Covey__Internal__V1__HostUsage *out = arena_alloc(rpc_arena(call), sizeof(*out));
    host__usage(ud, rpc_arena(call), out);
    *response = out;
    return STATUS_OK;
}

static int cancel_exec(struct rpc_call *call, const Covey__Internal__V1__CancelExecRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    return exec__cancel(ud, request->operation, err);
}

static int list_logs(struct rpc_call *call, const Covey__Internal__V1__LogRequest *request,
                     Covey__Internal__V1__ListLogsResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__ListLogsResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__list_logs_response__init(out);
    *response = out;
    return logs__list(ud, request->spec, rpc_arena(call), &out->names, &out->n_names, err);
}

static int read_log(struct rpc_call *call, const Covey__Internal__V1__LogRequest *request,
                    Covey__Internal__V1__ReadLogResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__ReadLogResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__read_log_response__init(out);
    *response = out;
    return logs__read(ud, request->spec, request->file, request->offset, rpc_arena(call), &out->data, &out->size, err);
}

static int delete_log(struct rpc_call *call, const Covey__Internal__V1__LogRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    return logs__delete(ud, request->spec, request->file, err);
}

static int get_metadata(struct rpc_call *call, const InstanceSpec *request,
                        Covey__V1__GetInstanceMetadataResponse **response, struct error *err, void *ud)
{
    return templates__get_metadata(ud, request, rpc_arena(call), response, err);
}

static int update_metadata(struct rpc_call *call, const Covey__Internal__V1__UpdateMetadataRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    return templates__update_metadata(ud, request, err);
}

static int list_templates(struct rpc_call *call, const InstanceSpec *request,
                          Covey__V1__ListInstanceTemplatesResponse **response, struct error *err, void *ud)
{
    return templates__list(ud, request, rpc_arena(call), response, err);
}

static int read_template(struct rpc_call *call, const Covey__Internal__V1__TemplateRequest *request,
                         Covey__Internal__V1__TemplateResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__TemplateResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__template_response__init(out);
    *response = out;
    return templates__read(ud, request, rpc_arena(call), &out->data, err);
}

static int write_template(struct rpc_call *call, const Covey__Internal__V1__TemplateRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    return templates__write(ud, request, err);
}

static int delete_template(struct rpc_call *call, const Covey__Internal__V1__TemplateRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    return templates__remove(ud, request, err);
}

void instances__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, DeleteInstance, delete_instance),
        RPC_METHOD(Internal_Agent, ForgetInstance, forget_instance),
        RPC_METHOD(Internal_Agent, StartInstance, start_instance),
        RPC_METHOD(Internal_Agent, StopInstance, stop_instance),
        RPC_METHOD(Internal_Agent, FreezeInstance, freeze_instance),
        RPC_METHOD(Internal_Agent, FollowGuestSocket, follow_guest_socket),
        RPC_METHOD(Internal_Agent, GetInstanceState, get_instance_state),
        RPC_METHOD(Internal_Agent, ListInstances, list_instances),
        RPC_METHOD(Internal_Agent, GetUsage, get_usage),
        RPC_METHOD(Internal_Agent, WatchInstances, status_streams__open),
        RPC_METHOD(Internal_Agent, Exec, exec__handle),
        RPC_METHOD(Internal_Agent, Console, console__handle),
        RPC_METHOD(Internal_Agent, CancelExec, cancel_exec),
        RPC_METHOD(Internal_Agent, Connect, exec__connect),
        RPC_METHOD(Internal_Agent, ListLogs, list_logs),
        RPC_METHOD(Internal_Agent, ReadLog, read_log),
        RPC_METHOD(Internal_Agent, DeleteLog, delete_log),
        RPC_METHOD(Internal_Agent, GetMetadata, get_metadata),
        RPC_METHOD(Internal_Agent, UpdateMetadata, update_metadata),
        RPC_METHOD(Internal_Agent, ListTemplates, list_templates),
        RPC_METHOD(Internal_Agent, ReadTemplate, read_template),
        RPC_METHOD(Internal_Agent, WriteTemplate, write_template),
        RPC_METHOD(Internal_Agent, DeleteTemplate, delete_template),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, countof(bindings), host);
    changes__bind(host);
    lost_data__bind(host);
}
