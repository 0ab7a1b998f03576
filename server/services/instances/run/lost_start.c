/* See lost_start.h. */
#include "lost_start.h"

#include "server/core/base/quota.h"

static int (*end_runs)(uint64_t member, struct error *err);

void lost_start_ends_runs_with(int (*end)(uint64_t member, struct error *err))
{
    end_runs = end;
}

int lost_start_prepare(const struct instance *instance, struct error *err)
{
    if (settings_get(&instance->own.config, QUOTA_LEFT) == NULL || end_runs(instance->member, err) == STATUS_OK) {
        return STATUS_OK;
    }
    return error_prefix(err, "A replaced instance may still be using the disks of this copy");
}
