/* See newer_keys.h. */
#include "newer_keys.h"

#include "server/core/base/daemon.h"
#include "server/core/base/features.h"
#include "server/core/base/view.h"
#include "server/model/storage/storage_keys.h"
#include "server/model/storage/xfs_pools.h"

static const struct {
    const char *name;
    enum feature feature;
} newer_keys[] = {{"volume.snapshots.expiry.manual", FEATURE_RELEASE_0_4},
                  {"btrfs.scrub.schedule", FEATURE_RELEASE_0_5},
                  {POOL_FILE_SYSTEM, FEATURE_RELEASE_0_5}};

int pool_key_check_request(const char *driver, const char *name, const char *value, struct error *err)
{
    const int status = pool_key_check(driver, name, value, err);
    if (status != STATUS_OK || str_empty(value)) {
        return status;
    }
    /* An older member knows no size of a dir pool. */
    const char *known_as = str_eq(driver, "dir") && str_eq(name, "size") ? POOL_FILE_SYSTEM : name;
    for (size_t i = 0; i < sizeof newer_keys / sizeof *newer_keys; i++) {
        if (str_eq(known_as, newer_keys[i].name) && !feature_is_usable(newer_keys[i].feature)) {
            feature_refuse(newer_keys[i].feature, NULL, err);
            return error_prefix(err, "Cannot set %s yet", name);
        }
    }
    return STATUS_OK;
}
