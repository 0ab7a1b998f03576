/* Validates a container's configuration for this host, and applies its limits while it runs. The current cgroup values
 * are recorded in limits.json in the run-time directory. An unchanged container therefore costs no process, and the
 * limits can be restored after a reboot from inside, for which liblxc uses the configuration of the start. */
#include "instance.h"
#include "proto/core/passing.h"
#include "server/agent/application/application.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/disk_growth.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/capture.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/kernel_modules.h"
#include "server/model/device_rules.h"
#include <errno.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum { LIMITS_FILE_BYTES_MAX = 64 << 10 };

static char *record_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, RUNTIME_LIMITS_FILE);
}

static json_t *compute_limits(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    const struct runtime *runtime = runtime_find(host, spec->type, err);
    return runtime != NULL ? runtime->describe_limits(host, spec, err) : NULL;
}

static json_t *read_limits(const struct host *host, const char *key)
{
    char *path = record_path(host, key);
    struct buf text = {0};
    json_t *list = file_read(path, LIMITS_FILE_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data
                       ? json_loadb(text.data, text.len, 0, NULL)
                       : NULL;
    buf_free(&text);
    free(path);
    return list;
}

static int write_limits(const struct host *host, const char *key, const json_t *values, struct error *err)
{
    char *path = record_path(host, key), *text = json_dumps(values, 0);
    if (!text)
        core_oom();
    int status = file_write_passing(path, text, strlen(text), 0600, err);
    free(text);
    free(path);
    return status;
}

int limits__remember(struct host *host, const InstanceSpec *spec, struct error *err)
{
    json_t *values = compute_limits(host, spec, err);
    if (!values)
        return err->code;
    char *key = instances__key(spec->project, spec->name);
    int status = write_limits(host, key, values, err);
    free(key);
    json_decref(values);
    return status;
}

int instances__validate(struct host *host, const InstanceSpec *spec, struct error *err)
{
    const struct runtime *runtime = runtime_find(host, spec->type, err);
    if (runtime == NULL)
        return (int)err->code;
    struct arena arena;
    size_t count;
    arena_init(&arena);
    const struct device *devices = config__devices(spec, &arena, &count);
    *err = (struct error)ERROR_INIT;
    int status = runtime->validate(host, spec, err);
    if (!status)
        status = devices__validate(host, spec, err);
    for (size_t i = 0; i < count && !status; i++)
        status = disks__validate(&devices[i], err);
    arena_clear(&arena);
    return status;
}

void limits__restore(struct host *host, const char *key)
{
    struct error err = ERROR_INIT;
    json_t *values = read_limits(host, key);
    if (values && instances__runtime(host, key)->set_limits(host, key, values, &err))
        log_warn("host.limits", "instance=%s text=\"%s\"", key, err.text);
    json_decref(values);
}

static int update_limits(const struct host_job *job, const InstanceSpec *spec, struct error *err)
{
    struct host *host = job->host;
    const char *key = job->instance->key;
    json_t *now = compute_limits(host, spec, err), *before = read_limits(host, key);
    int status = now ? STATUS_OK : (int)err->code;
    if (!status)
        status = kernel_modules_need(config__get(spec, "linux.kernel_modules"), true, err);
    if (!status && !json_equal(now, before)) {
        status = unsettled_move__admit_change(host, key, err);
        if (!status)
            status = instances__runtime(host, key)->set_limits(host, key, now, err);
        if (!status)
            status = write_limits(host, key, now, err);
    }
    json_decref(now);
    json_decref(before);
    return status;
}

static atomic_uint updates; /* under way, possibly for a leader that has given up on them */

/* Needs no busy mark. During an update, the record may be outdated, so the result is false. */
static bool has_limits(const struct host *host, const InstanceSpec *spec)
{
    if (atomic_load(&updates) > 0)
        return false;
    char *key = instances__key(spec->project, spec->name);
    json_t *wanted = compute_limits(host, spec, ERROR_IGNORED), *applied = read_limits(host, key);
    const bool same = json_equal(wanted, applied);
    json_decref(wanted);
    json_decref(applied);
    free(key);
    return same;
}

static int configure_capture(struct host *host, const InstanceSpec *spec, struct error *err)
{
    char *key = instances__key(spec->project, spec->name);
    const struct runtime_capture *capture = instances__runtime(host, key)->capture;
    const int status = capture != NULL ? capture->configure(host, key, spec, err) : STATUS_OK;
    free(key);
    return status;
}

static int explain_limits(const InstanceSpec *spec, struct error *err)
{
    return error_prefix(err, "Failed to change limits of running instance \"%s\"", spec->name);
}

static int check_limits(struct host *host, const InstanceSpec *spec, struct error *err)
{
    char *key = instances__key(spec->project, spec->name);
    const struct runtime *runtime = instances__runtime(host, key);
    int status = kernel_modules_need(config__get(spec, "linux.kernel_modules"), false, err);
    if (status == STATUS_OK && runtime->check_limits != NULL && !has_limits(host, spec)) {
        json_t *values = compute_limits(host, spec, err);
        status = values != NULL ? runtime->check_limits(host, key, values, err) : (int)err->code;
        json_decref(values);
    }
    free(key);
    return status != STATUS_OK ? explain_limits(spec, err) : STATUS_OK;
}

int instances__check_change(struct host *host, const InstanceSpec *spec, bool runs, struct error *err)
{
    if (instances__validate(host, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return runs ? check_limits(host, spec, err) : STATUS_OK;
}

static int follow_settings(struct host *host, const InstanceSpec *spec, struct error *err)
{
    health__follow(host, spec, false);
    return configure_capture(host, spec, err);
}

int instances__apply_limits(const struct host_job *job, const InstanceSpec *spec, struct error *err)
{
    atomic_fetch_add(&updates, 1);
    const int status = update_limits(job, spec, err);
    atomic_fetch_sub(&updates, 1);
    return status == STATUS_OK ? follow_settings(job->host, spec, err) : explain_limits(spec, err);
}

int instances__resize_root(const struct host_job *job, const InstanceSpec *spec, bool runs, struct error *err)
{
    if ((runs && disk_growth__check_root(job, spec, err) != STATUS_OK) ||
        volumes__root_limit(job->host, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return runs ? disk_growth__grow_root(job, spec, err) : STATUS_OK;
}

/* ---- for leaders before version 0.4 ---- */

/* Their changes wait for their sweep, so the sweep must not wait for a busy container without need. */
static int confirm_limits(struct host *host, const InstanceSpec *spec, struct error *err)
{
    if (kernel_modules_need(config__get(spec, "linux.kernel_modules"), true, err) != STATUS_OK) {
        return error_prefix(err, "Instance \"%s\"", spec->name);
    }
    return follow_settings(host, spec, err);
}

static int apply_with_job(struct host *host, const InstanceSpec *spec, struct apply_options options, bool resizes,
                          struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request request = {
        .kind = HOST_JOB_APPLY, .spec = spec, .call = options.call, .until_ms = options.until_ms};
    if (host_job_begin(host, request, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = instances__alive(instances__status(host, spec, NULL));
    if (runs && (disk_growth__check_root(job, spec, err) != STATUS_OK ||
                 instances__apply_limits(job, spec, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return resizes ? instances__resize_root(job, spec, runs, err) : STATUS_OK;
}

int instances__apply(struct host *host, const InstanceSpec *spec, struct apply_options options, struct error *err)
{
    if (instances__check_spec(spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = instances__alive(instances__status(host, spec, NULL));
    const bool resizes = !options.running_only && !options.keeps_root && spec->pool != NULL;
    if (options.running_only && runs && has_limits(host, spec)) {
        return confirm_limits(host, spec, err);
    }
    if (!options.running_only && (instances__check_change(host, spec, runs, err) != STATUS_OK ||
                                  volumes__root_check_limit(host, spec, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return runs || resizes ? apply_with_job(host, spec, options, resizes, err) : STATUS_OK;
}
