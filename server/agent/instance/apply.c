/* Validates a container's configuration for this host, and applies its limits while it runs. The current cgroup values
 * are recorded in limits.json in the run-time directory. An unchanged container therefore costs no process, and the
 * limits can be restored after a reboot from inside, for which liblxc uses the configuration of the start. */
#include "instance.h"
#include "proto/core/cleanup.h"
#include "proto/core/passing.h"
#include "server/agent/application/application.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/disk_growth.h"
#include "server/agent/devices/outdated_start.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/capture.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/kernel_modules.h"
#include "server/model/device_rules.h"
#include <errno.h>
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

/* ---- groups of limits ---- */

static unsigned group_bit(enum limit_group group)
{
    return 1U << group;
}

static unsigned changed_groups(const Covey__Internal__V1__ChangedItems *changed)
{
    unsigned groups = changed == NULL ? ~0U : 0;
    for (size_t i = 0; changed != NULL && i < changed->n_keys; i++) {
        groups |= group_bit(limit_group_of(changed->keys[i]));
    }
    return groups;
}

/* Returns the specification without the keys of other groups, which the host may be unable to provide. */
static InstanceSpec with_groups(const InstanceSpec *spec, unsigned groups, struct arena *arena)
{
    InstanceSpec out = *spec;
    out.config =
        (Covey__Internal__V1__InstanceSpec__ConfigEntry **)arena_alloc(arena, (spec->n_config + 1) * sizeof(void *));
    out.n_config = 0;
    for (size_t i = 0; i < spec->n_config; i++) {
        if ((group_bit(limit_group_of(spec->config[i]->key)) & (groups | group_bit(LIMIT_GROUPS))) != 0) {
            out.config[out.n_config++] = spec->config[i];
        }
    }
    return out;
}

/* The limits that a running instance has, and those that it should get. */
struct limits {
    struct host *host;
    const char *key;
    const InstanceSpec *spec;
    json_t *present; /* NULL without a record */
    json_t *wanted;  /* NULL if the host cannot provide all of them */
    struct arena *arena;
};

static struct limits limits_open(struct host *host, const char *key, const InstanceSpec *spec, struct arena *arena)
{
    return (struct limits){host, key, spec, read_limits(host, key), compute_limits(host, spec, ERROR_IGNORED), arena};
}

static void limits_close(struct limits *limits)
{
    json_decref(limits->present);
    json_decref(limits->wanted);
}

/* Sets *next to the present limits with this group's wanted values, or leaves it NULL if they are the same. */
static int plan_group(const struct limits *limits, enum limit_group group, json_t **next, struct error *err)
{
    const InstanceSpec alone = with_groups(limits->spec, group_bit(group), limits->arena);
    json_auto_t *wanted =
        limits->wanted != NULL ? json_incref(limits->wanted) : compute_limits(limits->host, &alone, err);
    if (wanted == NULL) {
        return (int)err->code;
    }
    json_auto_t *merged = instances__runtime(limits->host, limits->key)->merge_limits(limits->present, wanted, group);
    *next = json_equal(merged, limits->present) ? NULL : json_incref(merged);
    return STATUS_OK;
}

static int set_group(struct limits *limits, json_t *next, struct error *err)
{
    if (unsettled_move__admit_change(limits->host, limits->key, err) != STATUS_OK ||
        instances__runtime(limits->host, limits->key)->set_limits(limits->host, limits->key, next, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_decref(limits->present);
    limits->present = json_incref(next);
    return write_limits(limits->host, limits->key, next, err);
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

static int check_limits(struct host *host, const InstanceSpec *spec, unsigned groups, struct arena *arena,
                        struct error *err)
{
    AUTO(free_memory) char *key = instances__key(spec->project, spec->name);
    const struct runtime *runtime = instances__runtime(host, key);
    if (kernel_modules_need(config__get(spec, "linux.kernel_modules"), false, err) != STATUS_OK) {
        return (int)err->code;
    }
    AUTO(limits_close) struct limits limits = limits_open(host, key, spec, arena);
    for (enum limit_group group = 0; group < LIMIT_GROUPS && runtime->check_limits != NULL; group++) {
        json_auto_t *next = NULL;
        if ((groups & group_bit(group)) != 0 &&
            (plan_group(&limits, group, &next, err) != STATUS_OK ||
             (next != NULL && runtime->check_limits(host, key, next, err) != STATUS_OK))) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int instances__check_change(struct host *host, const InstanceSpec *spec,
                            const Covey__Internal__V1__ChangedItems *changed, bool runs, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const unsigned groups = changed_groups(changed);
    const InstanceSpec checked = with_groups(spec, groups, &arena);
    AUTO(free_memory) char *key = instances__key(spec->project, spec->name);
    const bool changes_devices = runs && changed != NULL && changed->n_devices > 0;
    if ((changes_devices && outdated_start__admit_devices(host, key, err) != STATUS_OK) ||
        instances__validate(host, &checked, err) != STATUS_OK) {
        return (int)err->code;
    }
    return runs && check_limits(host, &checked, groups, &arena, err) != STATUS_OK ? explain_limits(spec, err)
                                                                                  : STATUS_OK;
}

/* Sets *is_left if the group is not in effect. One that is not requested is only changed if that cannot take long. */
static int apply_group(struct limits *limits, enum limit_group group, bool is_requested, bool *is_left,
                       struct error *err)
{
    json_auto_t *next = NULL;
    int status = STATUS_OK;
    if (group == LIMITS_MODULES) {
        status = kernel_modules_need(config__get(limits->spec, "linux.kernel_modules"), true, err);
    } else if (group == LIMITS_FREEZE) {
        status = configure_capture(limits->host, limits->spec, err);
    } else if (plan_group(limits, group, &next, err) != STATUS_OK) {
        status = (int)err->code;
    } else if (next != NULL && is_requested) {
        status = set_group(limits, next, err);
    }
    *is_left = status != STATUS_OK || (next != NULL && !is_requested);
    return status;
}

void instances__apply_limits(const struct host_job *job, const InstanceSpec *spec,
                             const Covey__Internal__V1__ChangedItems *requested, struct arena *arena,
                             struct item_failures *failures)
{
    const unsigned groups = changed_groups(requested);
    AUTO(limits_close) struct limits limits = limits_open(job->host, job->instance->key, spec, arena);
    for (enum limit_group group = 0; group < LIMIT_GROUPS; group++) {
        const bool is_requested = (groups & group_bit(group)) != 0;
        struct error why = ERROR_INIT;
        bool is_left = false;
        if (apply_group(&limits, group, is_requested, &is_left, &why) != STATUS_OK) {
            explain_limits(spec, &why);
        }
        if (is_left) {
            item_failures__add(failures, limit_group_name(group), is_requested ? &why : ERROR_IGNORED, arena);
        }
    }
    health__follow(job->host, spec, false);
}

int instances__resize_root(const struct host_job *job, const InstanceSpec *spec, bool runs, struct error *err)
{
    if ((runs && disk_growth__check_root(job, spec, err) != STATUS_OK) ||
        volumes__root_limit(job->host, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return runs ? disk_growth__grow_root(job, spec, err) : STATUS_OK;
}
