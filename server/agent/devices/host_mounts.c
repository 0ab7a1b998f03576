/* See host_mounts.h. */
#include "host_mounts.h"

#include "server/agent/system/expected_mounts.h"
#include "server/model/device_rules.h"
#include "server/model/devices/host_facts.h"
#include <sys/stat.h>

bool disks__is_required(const struct device *device)
{
    return devices__required(device) && !devices__flag(device, "optional", false);
}

static bool is_attached(const struct device_view *view, const struct device *device)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(view->now, i, part)
    {
        if (str_eq(part_text(part, "device"), device->name) &&
            str_eq(part_text(part, "source"), device_get(device, "source"))) {
            return true;
        }
    }
    return false;
}

int disks__check_mounted(const struct device_view *view, const struct device *device, bool *there, struct error *err)
{
    const char *source = device_get(device, "source");
    struct expected_mounts mounts = {.arena = view->arena};
    struct stat st;
    *there = true;
    if (!str_eq(device_get(device, "type"), "disk") || device_get(device, "pool") != NULL || source == NULL ||
        source[0] != '/' || disk_follows_mounts(device_get(device, "propagation")) || is_attached(view, device) ||
        stat(source, &st) != 0 || !S_ISDIR(st.st_mode)) {
        return STATUS_OK;
    }
    const struct expected_mount *absent = expected_mounts_find_absent(&mounts, source);
    struct error why = ERROR_INIT;
    if (absent != NULL) {
        error_set(&why, STATUS_FAILED_PRECONDITION,
                  "\"%.200s\" is a mount point in %.100s, but is not mounted; mount it on the host", absent->directory,
                  absent->origin);
    } else if (view->dry_run || expected_mounts_trigger(&mounts, source, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    *there = false;
    return disks__is_required(device)
               ? error_set(err, STATUS_FAILED_PRECONDITION, "Missing source path \"%.200s\" for disk \"%s\": %s",
                           source, device->name, why.text)
               : STATUS_OK;
}
