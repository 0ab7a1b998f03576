/* See owners.h. Shifting a large volume takes longer than a call may last, so a thread does it and keeps the container
 * busy. A start waits for the thread and reports its progress to a leader that calls again. If the calls stop, the
 * thread continues, and the next start finds the work done. */
#include "owners.h"

#include "idmaps.h"
#include "limit_margin.h"
#include "proto/core/cleanup.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/threads.h"
#include "volumes.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PROGRESS_BYTES_MAX = 200, PROGRESS_AFTER_MS = 2000 /* a start reports progress after this time */ };

struct owners_job {     /* protected by the registry lock */
    char operation[64]; /* of the start that began the job */
    bool running;
    struct error err; /* the result, once the job has ended */
};
struct shift_work {
    struct host_job *job;
    char *progress;
    json_t *in;
};

/* The helper writes its progress to this file, and exits when the file is removed. */
static char *progress_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, "owners");
}

int owners__shift(struct host *host, json_t *in, struct error *err)
{
    AUTO(free_memory) char *volume = xstrdup(json_string_value(json_object_get(in, "volume")));
    AUTO(limit_margin__end) struct limit_margin margin = {0};
    limit_margin__begin(&margin, host, volume, MARGIN_STOPPED, 0);
    return host__helper(host, "shift", in, HELPER_SHIFT_MS_MAX, NULL, err);
}

static void shift_main(struct host *host, void *arg)
{
    struct shift_work *work = arg;
    struct error err = ERROR_INIT;
    char *volume = xstrdup(json_string_value(json_object_get(work->in, "volume")));
    if (owners__shift(host, work->in, &err) == STATUS_OK)
        driver__keep_volume(volume, &err);
    free(volume);
    unlink(work->progress);
    registry__lock(host);
    struct instance *one = work->job->instance;
    one->owners->running = false;
    one->owners->err = err;
    registry__unlock(host);
    host_job_end(&work->job);
    free(work->progress);
    free(work);
}

/* Starts the thread, which ends the job. Takes `job` and `in`. */
static int start_shift(struct host_job *job, const InstanceSpec *spec, json_t *in, struct error *err)
{
    struct host *host = job->host;
    struct instance *one = job->instance;
    struct shift_work *work = xcalloc(1, sizeof(*work));
    *work = (struct shift_work){job, progress_path(host, one->key), in};
    json_object_set_new(in, "progress", json_string(work->progress));
    int status = file_write_atomic(work->progress, "", 0, 0600, err);
    if (!status) {
        registry__lock(host);
        free(one->owners);
        one->owners = xcalloc(1, sizeof(*one->owners));
        one->owners->running = true;
        snprintf(one->owners->operation, sizeof(one->owners->operation), "%s", spec->operation);
        registry__unlock(host);
        status = host__thread(host, shift_main, work, err);
    }
    if (status) {
        registry__lock(host);
        free(one->owners);
        one->owners = NULL;
        registry__unlock(host);
        host_job_end(&work->job);
        json_decref(in);
        free(work->progress);
        free(work);
    }
    return status;
}

/* Builds the helper's request. *in stays NULL if there is nothing to shift, or if the start itself will report the
 * problem. */
static int plan_shift(struct host *host, const InstanceSpec *spec, const char *key, json_t **in, struct error *err)
{
    struct id_ranges ids = {0};
    int64_t base;
    char *volume = NULL, *folder = runtime_directory(host, key);
    int status = volumes__root(host, spec, &volume, err);
    if (!status && access(volume, F_OK) == 0 && !(status = dir_make(folder, 0711, err)) &&
        !(status = idmap__wanted(host, spec, key, &ids, &base, err)) && !idmap__has(host, volume, &ids)) {
        if (config__bool(spec, "security.protection.shift"))
            status =
                error_set(err, STATUS_FAILED_PRECONDITION,
                          "Instance is protected against shifting the owners of its files (security.protection.shift)");
        else
            *in = json_pack("{s:s, s:o, s:I}", "volume", volume, "to", id_ranges_json(&ids), "size",
                            (json_int_t)host->map.size);
    }
    id_ranges_free(&ids);
    free(volume);
    free(folder);
    return status;
}

static char *read_progress(const struct host *host, const char *key)
{
    char *path = progress_path(host, key);
    struct buf text = {0};
    bool told = file_read(path, PROGRESS_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len;
    free(path);
    if (told)
        text.data[strcspn(text.data, "\n")] = 0;
    char *out = xstrdup(told ? text.data : "Remapping container filesystem");
    buf_free(&text);
    return out;
}

/* Sets *progress if the job is still running when the call has to return. */
static int wait_for_end(struct host *host, const InstanceSpec *spec, const char *key, char **progress,
                        struct error *err)
{
    int64_t until = spec->asks_again ? time_mono_ms() + PROGRESS_AFTER_MS : INT64_MAX;
    bool late = false;
    int status = STATUS_OK;
    registry__lock(host);
    struct instance *one;
    while ((one = instances__find(host, key)) && one->owners && one->owners->running && !late && !host->stopping) {
        registry__wait(host, HOST_WAIT_SLICE_MS);
        late = time_mono_ms() >= until;
    }
    struct owners_job *job = one ? one->owners : NULL;
    if (job && job->running && host->stopping)
        status = error_set(err, STATUS_UNAVAILABLE, "This member is shutting down");
    late = job && job->running;
    if (job && !job->running) { /* the error of another start is dropped, and this start tries again */
        if (job->err.code && str_eq(job->operation, spec->operation)) {
            *err = job->err;
            status = (int)err->code;
        }
        free(job);
        one->owners = NULL;
    }
    registry__unlock(host);
    if (late && status == STATUS_OK)
        *progress = read_progress(host, key);
    return status;
}

int owners__follow(struct host *host, const InstanceSpec *spec, char **progress, struct error *err)
{
    struct error local = ERROR_INIT;
    struct host_job *job = NULL;
    json_t *in = NULL;
    *progress = NULL;
    char *key = instances__key(spec->project, spec->name);
    int status = wait_for_end(host, spec, key, progress, &local);
    if (!status && !*progress && !instances__alive(instances__status(host, spec, NULL)))
        status = plan_shift(host, spec, key, &in, &local);
    if (!status && in &&
        !(status =
              host_job_begin(host, (struct host_job_request){.kind = HOST_JOB_START, .spec = spec}, &job, &local))) {
        if (instances__alive(instances__look(host, job->instance, NULL))) {
            host_job_end(&job);
        } else {
            status = start_shift(job, spec, in, &local);
            in = NULL;
            if (status == STATUS_OK) {
                status = wait_for_end(host, spec, key, progress, &local);
            }
        }
    }
    json_decref(in);
    free(key);
    if (status)
        *err = local;
    return status;
}

/* A progress file without a plan means that the helper of a killed daemon may still be about to write one. */
static bool is_unfinished(const char *volume, const char *progress)
{
    char *plan = xasprintf("%s/" VOLUME_SHIFT, volume);
    const bool unfinished = access(plan, F_OK) == 0 || access(progress, F_OK) == 0;
    free(plan);
    return unfinished;
}

/* While the job is set, owners__stop_all() can interrupt the work. */
static void set_job(struct host *host, struct instance *one, bool running)
{
    registry__lock(host);
    free(one->owners);
    one->owners = running ? xcalloc(1, sizeof(*one->owners)) : NULL;
    if (running)
        one->owners->running = true;
    registry__notify(host);
    registry__unlock(host);
}

static int resume_shift(struct host *host, struct instance *one, const char *volume, const char *progress,
                        struct error *err)
{
    char *folder = runtime_directory(host, one->key);
    int status = dir_make(folder, 0711, err);
    free(folder);
    if (status || (status = file_write_atomic(progress, "", 0, 0600, err)))
        return status;
    log_info("host.owners", "instance=%s text=\"completing an interrupted change of owners\"", one->key);
    set_job(host, one, true);
    status = owners__shift(host, json_pack("{s:s, s:s}", "volume", volume, "progress", progress), err);
    unlink(progress);
    set_job(host, one, false);
    if (status != STATUS_OK) {
        return status;
    }
    return driver__keep_volume(volume, err);
}

int owners__finish(const struct host_job *job, const InstanceSpec *spec, struct error *err)
{
    struct host *host = job->host;
    struct instance *one = job->instance;
    char *volume = NULL;
    if (instances__look(host, one, NULL) != INSTANCE_STOPPED)
        return STATUS_OK;
    if (volumes__root(host, spec, &volume, err))
        return err->code;
    char *progress = progress_path(host, one->key);
    int status = STATUS_OK;
    if (is_unfinished(volume, progress) && access(volume, F_OK) == 0 && resume_shift(host, one, volume, progress, err))
        status = error_prefix(err, "Failed to complete the interrupted change of the files' owners");
    free(progress);
    free(volume);
    return status;
}

void owners__stop_all(struct host *host)
{
    registry__lock(host);
    for (const struct instance *one = instances__first(host); one; one = one->hh.next) {
        char *path = one->owners && one->owners->running ? progress_path(host, one->key) : NULL;
        if (path && unlink(path) < 0 && errno != ENOENT)
            log_warn("host.owners", "path=%s errno=%d", path, errno);
        free(path);
    }
    registry__unlock(host);
}
