/* See root_jobs.h. */
#include "root_jobs.h"

#include "server/agent/registry/registry.h"
#include "volumes.h"
#include <unistd.h>

bool root_exists(struct host *host, const InstanceSpec *spec)
{
    AUTO(free_memory) char *volume = NULL;
    return volumes__root(host, spec, &volume, ERROR_IGNORED) == STATUS_OK && access(volume, F_OK) == 0;
}

static int take_stopped_entry(struct host *host, struct host_job_request request, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    request.kind = HOST_JOB_CREATE;
    if (host_job_begin(host, request, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    registry__lock(host);
    if (job->instance->status == INSTANCE_STOPPED) {
        instances__set_volume(job->instance, request.spec->volume);
    }
    registry__unlock(host);
    return STATUS_OK;
}

int root_job_begin(struct host *host, struct host_job_request request, struct host_job **out, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = host_job_begin(host, request, out, &why);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (status != STATUS_NOT_FOUND || request.spec->pool == NULL || !root_exists(host, request.spec)) {
        *err = why;
        return status;
    }
    return take_stopped_entry(host, request, err) == STATUS_OK ? host_job_begin(host, request, out, err)
                                                               : (int)err->code;
}
