/* See newer_keys.h. */
#include "newer_keys.h"

#include "server/core/base/daemon.h"
#include "server/core/base/view.h"
#include "server/model/storage_keys.h"

int pool_key_check_request(const char *driver, const char *name, const char *value, struct error *err)
{
    const int status = pool_key_check(driver, name, value, err);
    if (status != STATUS_OK || str_empty(value) || !str_eq(name, "volume.snapshots.expiry.manual")) {
        return status;
    }
    const struct view *view = view_get();
    const bool mixed = view->message->n_members > 1 && view->message->api_extensions < COVEY_API_0_4;
    view_unref(view);
    return mixed ? error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
                                 "Cannot set %s yet: Wait for other cluster nodes to upgrade their versions", name)
                 : STATUS_OK;
}
