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

/* The container is running, and the caller has marked it as busy. */
static int update_limits(struct host *host, const char *key, const InstanceSpec *spec, struct error *err)
{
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
    int status = kernel_modules_need(config__get(spec, "linux.kernel_modules"), true, err);
    if (status == STATUS_OK && runtime->check_limits != NULL && !has_limits(host, spec)) {
        json_t *values = compute_limits(host, spec, err);
        status = values != NULL ? runtime->check_limits(host, key, values, err) : (int)err->code;
        json_decref(values);
    }
    free(key);
    return status != STATUS_OK ? explain_limits(spec, err) : STATUS_OK;
}

static int await_idle(struct host *host, const InstanceSpec *spec, int64_t until_ms, struct error *err)
{
    char *key = instances__key(spec->project, spec->name);
    const int status = instances__await_idle(host, key, until_ms, err);
    free(key);
    return status;
}

/* A machine's disk cannot shrink again, and a busy instance gets its limits only after they are stored, so the checks
 * come first. */
static int admit(struct host *host, const InstanceSpec *spec, bool runs, int64_t until_ms, struct error *err)
{
    const struct growth_step step = {.admit = true, .until_ms = until_ms};
    if (instances__validate(host, spec, err) != STATUS_OK || volumes__root_check_limit(host, spec, err) != STATUS_OK)
        return (int)err->code;
    if (runs && (check_limits(host, spec, err) != STATUS_OK || await_idle(host, spec, until_ms, err) != STATUS_OK ||
                 disk_growth__root(host, spec, step, err) != STATUS_OK))
        return (int)err->code;
    return STATUS_OK;
}

static int resize_root(struct host *host, const InstanceSpec *spec, bool runs, struct error *err)
{
    if (volumes__root_limit(host, spec, err) != STATUS_OK)
        return (int)err->code;
    return runs ? disk_growth__root(host, spec, (struct growth_step){.admit = false}, err) : STATUS_OK;
}

int instances__apply(struct host *host, const InstanceSpec *spec, struct apply_options options, struct error *err)
{
    struct instance *one = NULL;
    if (instances__check_spec(spec, err))
        return err->code;
    bool runs = instances__alive(instances__status(host, spec, NULL));
    if (!options.running_only && (admit(host, spec, runs, options.until_ms, err) != STATUS_OK ||
                                  (!options.keeps_root && resize_root(host, spec, runs, err) != STATUS_OK)))
        return err->code;
    if (!runs)
        return STATUS_OK;
    health__follow(host, spec, false);
    if (configure_capture(host, spec, err) != STATUS_OK)
        return err->code;
    /* Changes on this member wait for the sweep, so the sweep must not wait for a busy container without need. */
    if (options.running_only && has_limits(host, spec))
        return kernel_modules_need(config__get(spec, "linux.kernel_modules"), true, err) != STATUS_OK
                   ? error_prefix(err, "Instance \"%s\"", spec->name)
                   : STATUS_OK;
    int status = await_idle(host, spec, options.until_ms, err);
    if (!status)
        status = instances__enter(host, spec, false, &one, err);
    if (status)
        return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* removed meanwhile */
    atomic_fetch_add(&updates, 1);
    if (instances__alive(instances__look(host, one, NULL)))
        status = update_limits(host, one->key, spec, err);
    atomic_fetch_sub(&updates, 1);
    instances__leave(host, one);
    return status ? explain_limits(spec, err) : STATUS_OK;
}
