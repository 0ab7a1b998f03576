/* See disk_growth.h. */
#include "disk_growth.h"

#include "device_parts.h"
#include "devices.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volumes.h"
#include "server/model/instances/instance_type.h"

/* ---- one machine ---- */

static bool is_disk_at(const json_t *part, const char *source)
{
    const struct part_kind *kind = parts__kind(part);
    return kind != NULL && kind->grow != NULL && str_eq(part_text(part, "source"), source);
}

static bool has_disk(struct host *host, const char *key, const char *source)
{
    json_auto_t *parts = devices__recorded(host, key, "now");
    for (size_t i = 0; i < json_array_size(parts); i++) {
        if (is_disk_at(json_array_get(parts, i), source)) {
            return true;
        }
    }
    return false;
}

static int name_machine(const char *name, struct error *err)
{
    return error_prefix(err, "Failed to resize the disk of instance \"%s\"", name);
}

/* Once it has written its state, QEMU 7.2 aborts on a resize, even to the size that the disk has. The job keeps a save
 * away, and this refuses during a move. */
static int check_machine(const struct host_job *job, struct error *err)
{
    return unsettled_move__admit_change(job->host, job->instance->key, err) == STATUS_OK
               ? STATUS_OK
               : name_machine(job->instance->name, err);
}

static int grow_disks(const struct host_job *job, const char *source, struct error *err)
{
    const struct part_owner owner = {job->host, job->instance->key, 0};
    json_auto_t *parts = devices__recorded(owner.host, owner.key, "now");
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *part = json_array_get(parts, i);
        struct error why = ERROR_INIT;
        if (is_disk_at(part, source) && instances__alive(instances__look(owner.host, job->instance, NULL)) &&
            parts__kind(part)->grow(&owner, part, &why) != STATUS_OK && why.cause != CAUSE_NOBODY_THERE) {
            *err = why;
            return name_machine(job->instance->name, err);
        }
    }
    return STATUS_OK;
}

/* ---- a root ---- */

/* Without a size, the root is unchanged or has none. */
static bool may_grow(const InstanceSpec *spec)
{
    return instance_type_is_machine(spec->type) && volumes__root_size(spec) != 0;
}

int disk_growth__check_root(const struct host_job *job, const InstanceSpec *spec, struct error *err)
{
    return may_grow(spec) ? check_machine(job, err) : STATUS_OK;
}

int disk_growth__grow_root(const struct host_job *job, const InstanceSpec *spec, struct error *err)
{
    AUTO(free_memory) char *volume = NULL;
    if (!may_grow(spec)) {
        return STATUS_OK;
    }
    if (volumes__root(job->host, spec, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    AUTO(free_memory) char *source = xasprintf("%s/rootfs", volume);
    return grow_disks(job, source, err);
}

/* ---- a custom volume ---- */

struct growth {
    struct host *host;
    struct rpc_call *call;
    struct arena arena;
    const char *source;
    struct host_job **jobs; /* of the machines that have the disk */
    size_t count;
};

static void growth_end(struct growth *growth)
{
    for (size_t i = 0; i < growth->count; i++) {
        host_job_end(&growth->jobs[i]);
    }
    arena_clear(&growth->arena);
}

static bool has_job(const struct growth *growth, const char *key)
{
    for (size_t i = 0; i < growth->count; i++) {
        if (str_eq(growth->jobs[i]->instance->key, key)) {
            return true;
        }
    }
    return false;
}

static int mark_machine(struct growth *growth, const InstanceStatus *machine, struct error *err)
{
    AUTO(free_memory) char *key = instances__key(machine->project, machine->name);
    struct host_job *job = NULL;
    if (has_job(growth, key) || !has_disk(growth->host, key, growth->source)) {
        return STATUS_OK;
    }
    const struct host_job_request request = {.key = key, .call = growth->call};
    if (host_job_begin_if_known(growth->host, request, &job, err) != STATUS_OK) {
        return name_machine(machine->name, err);
    }
    if (job == NULL) {
        return STATUS_OK;
    }
    growth->jobs = (struct host_job **)arena_grow(&growth->arena, (void *)growth->jobs, growth->count, sizeof(void *));
    growth->jobs[growth->count++] = job;
    return check_machine(job, err);
}

static int mark_machines(struct growth *growth, struct error *err)
{
    InstanceStatus **list = NULL;
    size_t count = 0;
    host_instances(growth->host, &growth->arena, &list, &count);
    for (size_t i = 0; i < count; i++) {
        if (instances__alive((int)list[i]->status_code) && list[i]->init_pid == 0 &&
            mark_machine(growth, list[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int disk_growth__resize_volume(struct host *host, const VolumeSpec *spec, const char *path, struct rpc_call *call,
                               struct error *err)
{
    AUTO(growth_end) struct growth growth = {.host = host, .call = call};
    arena_init(&growth.arena);
    growth.source = arena_printf(&growth.arena, "%s/rootfs", path);
    if (mark_machines(&growth, err) != STATUS_OK || volumes__resize(host, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mark_machines(&growth, err) != STATUS_OK) { /* those that have started meanwhile */
        return (int)err->code;
    }
    for (size_t i = 0; i < growth.count; i++) {
        if (grow_disks(growth.jobs[i], growth.source, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
