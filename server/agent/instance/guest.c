/* Mounts or unmounts /dev/lxd in a running container when security.devlxd changes. */
#include "instance.h"
#include "server/agent/registry/registry.h"

int guest__follow(const struct host_job *job, const InstanceSpec *spec, struct error *err)
{
    const struct instance *one = job->instance;
    int64_t pid = 0;
    if (!instances__alive(instances__look_init(job->host, one, &pid))) {
        return STATUS_OK;
    }
    return one->runtime->set_guest_socket(job->host, one->key, pid, spec, err);
}
