/* See newer_keys.h. */
#include "newer_keys.h"

#include "server/core/base/daemon.h"
#include "server/core/base/features.h"
#include "server/core/base/view.h"
#include "server/model/storage/storage_keys.h"

int pool_key_check_request(const char *driver, const char *name, const char *value, struct error *err)
{
    const int status = pool_key_check(driver, name, value, err);
    if (status != STATUS_OK || str_empty(value) || !str_eq(name, "volume.snapshots.expiry.manual")) {
        return status;
    }
    if (!feature_is_usable(FEATURE_RELEASE_0_4)) {
        feature_refuse(FEATURE_RELEASE_0_4, NULL, err);
        return error_prefix(err, "Cannot set %s yet", name);
    }
    return STATUS_OK;
}
