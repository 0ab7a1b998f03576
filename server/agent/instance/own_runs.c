/* See own_runs.h. */
#include "own_runs.h"

#include "instance.h"
#include "saved_state.h"
#include "server/agent/registry/registry.h"

int host_run_start(struct host *host, const InstanceSpec *spec, struct arena *arena, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    AUTO(free_memory) char *progress = NULL;
    Covey__Internal__V1__StartInstanceResponse *started = NULL;
    if (instances__begin_start(host, spec, NULL, &job, &progress, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (job == NULL) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_UNAVAILABLE, "%s", progress);
    }
    return saved_state__start(job, spec, arena, &started, err);
}

Covey__Internal__V1__StartInstanceResponse *host_run_find(struct host *host, const InstanceSpec *spec,
                                                          struct arena *arena)
{
    AUTO(free_memory) char *key = instances__key(spec->project, spec->name);
    Covey__Internal__V1__StartInstanceResponse *started = NULL;
    registry__lock(host);
    const struct instance *one = instances__find(host, key);
    if (one != NULL && one->status != INSTANCE_STOPPED && str_eq(one->operation, spec->operation)) {
        instances__start_answer(one, arena, &started);
    }
    registry__unlock(host);
    return started;
}

int host_run_stop(struct host *host, const Covey__Internal__V1__StopInstanceRequest *request, struct arena *arena,
                  struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request wanted = {.kind = HOST_JOB_STOP, .spec = request->spec};
    if (host_job_begin_if_known(host, wanted, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (job == NULL || host_run_find(host, request->spec, arena) == NULL) {
        return STATUS_OK;
    }
    return instances__stop(&job, request, NULL, err);
}
