/* See quiesce.h. A marker in the run-time directory records that an instance was frozen, so that the next daemon thaws
 * it if this one dies. */
#include "quiesce.h"

#include "owners.h"
#include "server/agent/registry/registry.h"
#include "server/helpers/common/markers.h"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

static char *mark_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, QUIESCE_MARKER);
}

/* Logs a failure, and keeps the marker in that case. */
static bool thaw_instance(struct host *host, const char *key, const char *mark)
{
    struct error err = ERROR_INIT;
    int status = instances__runtime(host, key)->thaw(host, key, &err);
    if (status == STATUS_OK && unlink(mark) < 0 && errno != ENOENT) {
        status = error_errno(&err, errno, "Failed to remove %s", mark);
    }
    if (status != STATUS_OK) {
        log_error("instance.thaw", "instance=%s text=\"%s\"", key, err.text);
    }
    return status == STATUS_OK;
}

static int freeze_instance(struct quiesce *quiesce, struct error *err)
{
    struct host *host = quiesce->host;
    const struct runtime *runtime = quiesce->one->runtime;
    struct runtime_status after;
    int64_t pid = 0;
    const int now = instances__look_init(host, quiesce->one, &pid);
    if (now == INSTANCE_ERROR) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance's state is unknown: stop it by force first");
    }
    if (!instances__alive(now) || now == INSTANCE_FROZEN) {
        return STATUS_OK;
    }
    char *mark = mark_path(host, quiesce->one->key);
    if (file_write_atomic(mark, "", 0, 0600, err) != STATUS_OK) {
        free(mark);
        return (int)err->code;
    }
    quiesce->mark = mark;
    crash_point("quiesce:before-freeze");
    const int status = runtime->freeze(host, quiesce->one->key, err);
    if (status == STATUS_OK || pid <= 0 ||
        runtime->probe(host, quiesce->one->key, pid, &after, ERROR_IGNORED) != STATUS_OK ||
        after.state != RUNTIME_STOPPED) {
        return status;
    }
    unlink(mark); /* the container has exited, and cannot start while it is held */
    free(mark);
    quiesce->mark = NULL;
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

int quiesce__begin(struct host *host, const InstanceSpec *spec, bool freeze, struct quiesce *out, struct error *err)
{
    *out = (struct quiesce){.host = host};
    if (instances__check_spec(spec, err) != STATUS_OK ||
        instances__enter(host, spec, true, &out->one, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->known = !out->one->fresh;
    if (instances__is_other(out->one, spec)) {
        quiesce__end(out);
        return error_set(err, STATUS_NOT_FOUND, "Instance not found");
    }
    if ((freeze && freeze_instance(out, err) != STATUS_OK) || owners__finish(host, out->one, spec, err) != STATUS_OK) {
        quiesce__end(out);
        return (int)err->code;
    }
    return STATUS_OK;
}

void quiesce__end(struct quiesce *quiesce)
{
    if (quiesce->one == NULL) {
        return;
    }
    if (quiesce->mark != NULL) {
        thaw_instance(quiesce->host, quiesce->one->key, quiesce->mark);
    }
    free(quiesce->mark);
    instances__let_go(quiesce->host, quiesce->one, quiesce->known);
    *quiesce = (struct quiesce){0};
}

static void record_thawed(struct host *host, const char *key)
{
    registry__lock(host);
    struct instance *one = instances__find(host, key);
    if (one != NULL && one->status == INSTANCE_FROZEN) {
        instances__set_status(host, one, INSTANCE_RUNNING, one->pid);
    }
    registry__unlock(host);
}

void quiesce__recover(struct host *host)
{
    json_t *keys = instances__keys(host);
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const char *key = json_string_value(json_array_get(keys, i));
        char *mark = mark_path(host, key);
        if (access(mark, F_OK) == 0 && thaw_instance(host, key, mark)) {
            record_thawed(host, key);
        }
        free(mark);
    }
    json_decref(keys);
}
