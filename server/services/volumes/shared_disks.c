/* See shared_disks.h. */
#include "shared_disks.h"

#include "devices.h"
#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "server/core/base/shared_objects.h"

static bool writes_volume(const struct device_settings *device, struct arena *arena)
{
    const char *value = settings_get(&device->options, "readonly");
    bool is_read_only = false;
    return volume_of_device(device, arena) != NULL &&
           (value == NULL || parse_bool(value, &is_read_only) != 0 || !is_read_only);
}

int shared_disks_check(struct sql *sql, const char *project, const struct device_set *before,
                       const struct device_set *after, struct arena *arena, struct error *err)
{
    const struct device_set changed = devices_changed(before, after, arena);
    for (size_t i = 0; i < changed.count; i++) {
        int64_t id = 0;
        if (!writes_volume(&changed.items[i], arena)) {
            continue;
        }
        if (project_id(sql, project, &id, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (project_of_feature(sql, id, shared_volumes.feature) != id) {
            error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                          "Disk \"%s\" attaches a volume of the project \"default\", which is read-only for \"%s\"",
                          changed.items[i].name, project);
            return error_hint(err, "set readonly=true, or ask an administrator to attach it");
        }
    }
    return STATUS_OK;
}
