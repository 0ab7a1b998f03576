/* Lets several clients access the files of a stopped container at once. Together they hold its busy mark. */
#include "instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/owners.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/limits.h"
#include <stdlib.h>
#include <unistd.h>

static bool root_exists(struct host *host, const InstanceSpec *spec)
{
    char *volume = NULL;
    const bool exists = volumes__root(host, spec, &volume, ERROR_IGNORED) == STATUS_OK && access(volume, F_OK) == 0;
    free(volume);
    return exists;
}

static bool can_join(const struct instance *one)
{
    return one->visits > 0 && !one->wanted;
}

/* Joins the current visits, or marks the container as busy for a first one. With `add`, an unknown container gets
 * an entry. Waiting in instances__take() would make the other visits end, as they do for an operation. */
static int join_or_take(struct host *host, const InstanceSpec *spec, bool add, struct instance **out, bool *joined,
                        struct error *err)
{
    const int64_t until_ms = time_mono_ms() + HOST_BUSY_WAIT_MS;
    char *key = instances__key(spec->project, spec->name);
    registry__lock(host);
    struct instance *one = instances__find(host, key);
    while (one != NULL && one->busy && !can_join(one) && time_mono_ms() < until_ms && !host->stopping) {
        registry__wait(host, HOST_WAIT_SLICE_MS);
        one = instances__find(host, key);
    }
    int status = STATUS_OK;
    *joined = false;
    if (one == NULL && add) {
        status = instances__take_or_add(host, spec, key, true, err);
        one = instances__find(host, key);
        if (status == STATUS_OK) {
            instances__set_volume(one, spec->volume);
        }
    } else if (one == NULL || instances__is_other(one, spec)) {
        status = error_set(err, STATUS_NOT_FOUND, "Instance not found");
    } else if (can_join(one)) {
        one->visits++;
        *joined = true;
    } else if (one->busy) {
        status = error_set(err, STATUS_UNAVAILABLE, "Instance is busy with another operation");
    } else {
        status = instances__take(host, one, err);
    }
    registry__unlock(host);
    free(key);
    *out = status == STATUS_OK ? one : NULL;
    return status;
}

int instances__visit(struct host *host, const InstanceSpec *spec, struct instance **out, struct error *err)
{
    bool joined = false;
    int status = join_or_take(host, spec, false, out, &joined, err);
    /* The registry does not know a container that has not run since it was renamed or moved to another pool. */
    if (status == STATUS_NOT_FOUND && root_exists(host, spec)) {
        *err = (struct error)ERROR_INIT;
        status = join_or_take(host, spec, true, out, &joined, err);
    }
    if (status != STATUS_OK || joined) {
        return status;
    }
    covey_assert(*out != NULL);
    if (owners__finish(host, *out, spec, err) != STATUS_OK) {
        instances__leave(host, *out);
        *out = NULL;
        return (int)err->code;
    }
    registry__lock(host);
    (*out)->visits = 1;
    registry__notify(host);
    registry__unlock(host);
    return STATUS_OK;
}
