/* Lets several clients access the files of a stopped container at once. Together they hold its busy mark. */
#include "instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/owners.h"
#include "server/agent/storage/volumes.h"
#include <stdlib.h>
#include <unistd.h>

static bool root_exists(struct host *host, const InstanceSpec *spec)
{
    char *volume = NULL;
    const bool exists = volumes__root(host, spec, &volume, ERROR_IGNORED) == STATUS_OK && access(volume, F_OK) == 0;
    free(volume);
    return exists;
}

/* The registry does not know a container that has not run since it was renamed or moved to another pool. */
static int enter_or_register(struct host *host, const InstanceSpec *spec, struct instance **out, struct error *err)
{
    struct error why = ERROR_INIT;
    if (instances__enter(host, spec, false, out, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    if (why.code != STATUS_NOT_FOUND || !root_exists(host, spec)) {
        *err = why;
        return (int)err->code;
    }
    if (instances__enter(host, spec, true, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    registry__lock(host);
    const bool outdated = instances__is_other(*out, spec);
    if (outdated) {
        instances__release(host, *out);
        *out = NULL;
    } else {
        instances__set_volume(*out, spec->volume);
    }
    registry__unlock(host);
    return outdated ? error_set(err, STATUS_NOT_FOUND, "Instance not found") : STATUS_OK;
}

static struct instance *join_visit(struct host *host, const InstanceSpec *spec)
{
    char *key = instances__key(spec->project, spec->name);
    registry__lock(host);
    struct instance *one = instances__find(host, key);
    const bool joins = one != NULL && one->visits > 0 && !one->wanted && !instances__is_other(one, spec);
    if (joins) {
        one->visits++;
    }
    registry__unlock(host);
    free(key);
    return joins ? one : NULL;
}

int instances__visit(struct host *host, const InstanceSpec *spec, struct instance **out, struct error *err)
{
    *out = join_visit(host, spec);
    if (*out != NULL) {
        return STATUS_OK;
    }
    if (enter_or_register(host, spec, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(*out != NULL);
    if (owners__finish(host, *out, spec, err) != STATUS_OK) {
        instances__leave(host, *out);
        *out = NULL;
        return (int)err->code;
    }
    registry__lock(host);
    (*out)->visits = 1;
    registry__unlock(host);
    return STATUS_OK;
}
