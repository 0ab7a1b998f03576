/* See disk_size.h. */
#include "disk_size.h"

#include "pending.h"
#include "proto/core/size.h"
#include "server/cluster/agents.h"
#include "server/core/base/quota.h"
#include "server/model/keys/size_text.h"
#include "server/model/machines/machine_files.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/transfer/transfer.h"

/* A full volume can be beyond its limit by a constant and a share. */
enum { OVERRUN_BYTES = 1 << 20, OVERRUN_DIVISOR = 32 };

static const char *configured_size(const struct instance *instance)
{
    const struct device_settings *root = root_device(&instance->expanded.devices);
    return root != NULL ? settings_get(&root->options, "size") : NULL;
}

int64_t disk_size_if_larger(const struct instance *instance, uint64_t member,
                            const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena)
{
    const char *text = configured_size(instance);
    Covey__Internal__V1__VolumeUsage *disk = NULL;
    int64_t size = 0;
    if (instance->type != INSTANCE_TYPE_MACHINE || text == NULL || size_parse(text, &size) != 0 || size == 0 ||
        agent_get_volume_usage(to_agent(member, arena, 0), volume, &disk, ERROR_IGNORED) != STATUS_OK ||
        disk->total - MACHINE_DISK_SLACK_BYTES <= size) {
        return 0;
    }
    return disk->total;
}

int disk_size_follow(struct sql *sql, int64_t id, int64_t bytes, bool stores, struct arena *arena, struct error *err)
{
    struct instance *now = NULL;
    if (instance_load_id(sql, id, arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device_settings *root = root_device(&now->expanded.devices);
    if (root == NULL) {
        return instance_no_root(err);
    }
    struct instance next = *now;
    next.own = (struct spec){0};
    spec_overlay(&next.own, &now->own, arena);
    struct settings *options = &devices_add(&next.own.devices, root->name, arena)->options;
    settings_overlay(options, &root->options, arena);
    settings_set(options, "size", size_text(bytes, arena), arena);
    const struct admission admission = {.change = "instance update", .now = now, .next = &next};
    if (admission_check(sql, &admission, arena, err) != STATUS_OK) {
        return error_prefix(err, "The root disk would grow to %s", size_text(bytes, arena));
    }
    next.own.config = now->own.config;
    return stores ? spec_replace(sql, "instance", id, &now->own, &next.own, err) : STATUS_OK;
}

int disk_size_check(const struct instance *instance, uint64_t member, const Covey__Internal__V1__VolumeSpec *volume,
                    struct arena *arena, struct error *err)
{
    const int64_t bytes = disk_size_if_larger(instance, member, volume, arena);
    if (bytes == 0) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The machine's disk has %lld bytes and cannot be made smaller: its root device needs at least "
                     "that size, but has %.64s",
                     (long long)bytes, configured_size(instance));
}

struct limit_lookup {
    const struct instance *instance;
    bool limited;
};

static int read_limit(struct sql *sql, void *ud, struct error *err)
{
    struct limit_lookup *in = ud;
    return quota_limits_pool(sql, in->instance->project_id, in->instance->pool_id, &in->limited, err);
}

int disk_size_check_start(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                          struct arena *arena, struct error *err)
{
    struct limit_lookup in = {.instance = instance};
    if (instance->type != INSTANCE_TYPE_MACHINE || spec->automatic_start) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LOCAL, read_limit, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return !in.limited ? STATUS_OK : disk_size_check(instance, instance->member, root_volume(spec, arena), arena, err);
}

/* ---- new roots of containers ---- */

/* INT64_MAX means that it has no size. */
static int64_t new_root_bytes(const struct instance *instance)
{
    const char *kept = pending_kept_size(instance, &instance->expanded);
    const char *text = kept != NULL ? kept : configured_size(instance);
    int64_t bytes = 0;
    return text != NULL && size_parse(text, &bytes) == 0 && bytes > 0 ? bytes : INT64_MAX;
}

int disk_size_check_shrink(const struct instance *next, const struct instance *source, const struct transfer *transfer,
                           struct error *err)
{
    const int64_t size = new_root_bytes(next);
    Covey__Internal__V1__VolumeUsage *usage = NULL;
    if (next->type != INSTANCE_TYPE_CONTAINER || size >= new_root_bytes(source) ||
        agent_get_volume_usage(to_agent(transfer->from, op_arena(transfer->op), 0), transfer->volume.source, &usage,
                               ERROR_IGNORED) != STATUS_OK ||
        usage->used - OVERRUN_BYTES - size / OVERRUN_DIVISOR <= size) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "The volume holds %lld bytes, more than a size of %lld allows",
                     (long long)usage->used, (long long)size);
}

struct inheritance {
    const struct instance *copy;
    const char *size; /* in effect */
    struct arena *arena;
};

static int write_inherited(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct inheritance *in = ud;
    const struct instance *copy = in->copy;
    bool is_limited = false;
    if (quota_limits_pool(sql, copy->project_id, copy->pool_id, &is_limited, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_limited) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The size %.64s of the source's root disk is not in effect: give the copy a size that holds "
                         "the files, or free disk space in the source",
                         configured_size(copy));
    }
    const struct spec real = {copy->expanded.config,
                              devices_with_root_size(&copy->expanded.devices, in->size, in->arena)};
    return pending_add_change(sql, copy->id, &real, &copy->expanded, CHANGE_SIZE | CHANGE_SHRINK, false, err);
}

int disk_size_inherit(const struct instance *copy, const struct instance *source, const struct transfer *transfer,
                      struct error *err)
{
    struct inheritance in = {copy, pending_kept_size(source, &source->expanded), op_arena(transfer->op)};
    if (in.size == NULL || (source->pending & CHANGE_SHRINK) == 0 || copy->type != INSTANCE_TYPE_CONTAINER ||
        !str_eq(configured_size(copy), configured_size(source))) {
        return disk_size_check_shrink(copy, source, transfer, err);
    }
    pending_set_spec_size(transfer->instance, in.size, in.arena);
    return daemon_write(the_daemon, NULL, write_inherited, &in, NULL, NULL, NULL, err);
}
