/* See shared_root.h. */
#include "shared_root.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/placement/candidates.h"
#include "server/services/pools/rules.h"
#include <inttypes.h>

enum { RELEASE_MS = 60000 };

static bool bring_volume(const Covey__Internal__V1__VolumeSpec *volume, uint64_t member, struct arena *arena)
{
    struct online_members online;
    if (agent_get_volume_usage(to_agent_as_leader(member, arena, RELEASE_MS), volume, NULL, ERROR_IGNORED) ==
        STATUS_OK) {
        return false; /* the failure had another cause */
    }
    online_members(&online, arena);
    for (size_t i = 0; i < online.count; i++) {
        struct error err = ERROR_INIT;
        if (online.ids[i] != member && agent_release_volume(to_agent_as_leader(online.ids[i], arena, RELEASE_MS),
                                                            volume, NULL, &err) != STATUS_OK) {
            /* This is expected from the members that do not have the volume. */
            log_info("volume.release", "volume=%s member=%" PRIu64 " error=\"%s\"", volume->id, online.ids[i],
                     err.text);
        }
    }
    struct error err = ERROR_INIT;
    if (agent_get_volume_usage(to_agent_as_leader(member, arena, RELEASE_MS), volume, NULL, &err) != STATUS_OK) {
        log_warn("volume.take", "volume=%s member=%" PRIu64 " error=\"%s\"", volume->id, member, err.text);
        return false;
    }
    return true;
}

bool shared_root_bring(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member, struct arena *arena)
{
    return spec->pool != NULL && pool_driver_remote(spec->pool->driver) &&
           bring_volume(root_volume(spec, arena), member, arena);
}

bool shared_volumes_bring(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member, struct arena *arena)
{
    bool brought = shared_root_bring(spec, member, arena);
    for (size_t i = 0; i < spec->n_volumes; i++) {
        const Covey__Internal__V1__DeviceVolume *one = spec->volumes[i];
        const char *driver = one->volume->pool->driver;
        if (str_empty(one->busy) && pool_driver_remote(driver) && !pool_driver_concurrent(driver) &&
            bring_volume(one->volume, member, arena)) {
            brought = true;
        }
    }
    return brought;
}
