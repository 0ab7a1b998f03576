/* See disk_size.h. */
#include "disk_size.h"

#include "proto/core/size.h"
#include "server/cluster/agents.h"
#include "server/core/base/quota.h"
#include "server/model/machine_files.h"
#include "server/services/instances/read/snapshots.h"

int disk_size_check(const struct instance *instance, uint64_t member, const Covey__Internal__V1__VolumeSpec *volume,
                    struct arena *arena, struct error *err)
{
    const struct device_settings *root = root_device(&instance->expanded.devices);
    const char *text = root != NULL ? settings_get(&root->options, "size") : NULL;
    Covey__Internal__V1__VolumeUsage *disk = NULL;
    int64_t size = 0;
    if (instance->type != INSTANCE_TYPE_MACHINE || text == NULL || size_parse(text, &size) != 0 || size == 0 ||
        agent_get_volume_usage(to_agent(member, arena, 0), volume, &disk, ERROR_IGNORED) != STATUS_OK ||
        disk->total - MACHINE_DISK_SLACK_BYTES <= size) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The machine's disk has %lld bytes and cannot be made smaller: its root device needs at least "
                     "that size, but has %.64s",
                     (long long)disk->total, text);
}

struct limit_lookup {
    int64_t project, limit;
};

static int read_limit(struct sql *sql, void *ud, struct error *err)
{
    struct limit_lookup *in = ud;
    return quota_limit(sql, in->project, QUOTA_DISK, &in->limit, err);
}

int disk_size_check_start(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                          struct arena *arena, struct error *err)
{
    struct limit_lookup in = {instance->project_id, QUOTA_NONE};
    if (instance->type != INSTANCE_TYPE_MACHINE || spec->automatic_start) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LOCAL, read_limit, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in.limit == QUOTA_NONE ? STATUS_OK
                                  : disk_size_check(instance, instance->member, root_volume(spec, arena), arena, err);
}
