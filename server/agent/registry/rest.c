/* Keeps an instance from changing its volume while that is read: no other operation works on it, and where the driver copies file by file it is frozen. A mark
 * in its run-time folder says so, by which the next daemon thaws it when this one dies meanwhile. Any thread. */
#include "instances_private.h"
#include "server/agent/storage/volumes.h"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#define REST_MARK "resting"

static char *mark_path(const struct host *host, const char *key)
{
    return xasprintf("%s/containers/%s/" REST_MARK, host->state_dir, key);
}

static int thaw(struct host *host, const char *key, const char *mark, struct error *err)
{
    int status = host__helper(host, "unfreeze", instances__container_args(host, key), HELPER_QUICK_MS_MAX, NULL, err);
    if (!status && unlink(mark) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", mark);
    return status;
}

int rest__begin(struct host *host, const InstanceSpec *spec, bool still, struct rest *out, struct error *err)
{
    *out = (struct rest){.host = host};
    int status = instances__check_spec(spec, err);
    status = status ? status : instances__enter(host, spec, true, &out->one, err);
    if (status)
        return status;
    out->known = !out->one->fresh;
    int now = instances__look(host, out->one, NULL);
    if (instances__is_other(out->one, spec))
        status = error_set(err, STATUS_NOT_FOUND, "Instance not found");
    else if (still && now == INSTANCE_ERROR)
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "Instance does not tell whether it runs: stop it by force first");
    else if (still && instances__alive(now) && now != INSTANCE_FROZEN) {
        char *mark = mark_path(host, out->one->key);
        status = file_write_atomic(mark, "", 0, 0600, err);
        out->mark = status ? NULL : mark;
        if (status)
            free(mark);
        else
            status = host__helper(host, "freeze", instances__container_args(host, out->one->key), HELPER_QUICK_MS_MAX,
                                  NULL, err);
    }
    if (!status)
        status = owners__finish(host, out->one, spec, err);
    if (status)
        rest__end(out);
    return status;
}

void rest__end(struct rest *rest)
{
    struct error err = ERROR_INIT;
    if (!rest->one)
        return;
    if (rest->mark && thaw(rest->host, rest->one->key, rest->mark, &err))
        log_error("instance.thaw", "instance=%s text=\"%s\"", rest->one->key, err.text);
    free(rest->mark);
    instances__let_go(rest->host, rest->one, rest->known);
    *rest = (struct rest){0};
}

/* It was found frozen a moment ago. */
static void note_thawed(struct host *host, struct instance *one)
{
    pthread_mutex_lock(&host->lock);
    if (one->status == INSTANCE_FROZEN)
        instances__set_status(host, one, INSTANCE_RUNNING, one->pid);
    pthread_mutex_unlock(&host->lock);
}

void rest__recover(struct host *host)
{
    for (struct instance *one = host->instances; one; one = one->hh.next) { /* at start: nobody else is here */
        char *mark = mark_path(host, one->key);
        struct error err = ERROR_INIT;
        if (access(mark, F_OK) == 0) {
            if (thaw(host, one->key, mark, &err))
                log_error("instance.thaw", "instance=%s text=\"%s\"", one->key, err.text);
            else
                note_thawed(host, one);
        }
        free(mark);
    }
}
