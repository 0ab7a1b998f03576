/* Lets several clients access the files of a stopped container at once. */
#include "instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/owners.h"
#include "server/agent/storage/root_jobs.h"

/* The registry does not know a container that has not run since it was renamed or moved to another pool. */
static int keep_entry(struct host_job *job, const InstanceSpec *spec, struct error *err)
{
    if (!root_exists(job->host, spec)) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    job->keeps_entry = true;
    registry__lock(job->host);
    instances__set_volume(job->instance, spec->volume);
    registry__unlock(job->host);
    return STATUS_OK;
}

int instances__visit(struct host *host, const InstanceSpec *spec, struct host_job **out, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    if (root_job_begin(host, (struct host_job_request){.kind = HOST_JOB_VISIT, .spec = spec}, &job, err) != STATUS_OK ||
        (job->has_added && keep_entry(job, spec, err) != STATUS_OK) ||
        (!job->has_joined && owners__finish(job, spec, err) != STATUS_OK)) {
        return (int)err->code;
    }
    host_job_share(job);
    *out = job;
    job = NULL;
    return STATUS_OK;
}
