/* cloud-init recognizes a machine by its instance ID. A new ID makes it run again. */
#include "guest_changes.h"
#include "proto/core/core.h"
#include <stdcountof.h>
#include <string.h>

void guest_renew_id(struct settings *own, struct arena *arena)
{
    char uuid[37];
    uuid_new(uuid);
    settings_set(own, GUEST_ID_KEY, uuid, arena);
}

/* The name of a NIC inside the container. */
static const char *nic_name(const struct device_settings *device)
{
    const char *name = settings_get(&device->options, "name");
    return name != NULL ? name : device->name;
}

static bool has_nic(const struct device_set *devices, const char *name)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (str_eq(settings_get(&devices->items[i].options, "type"), "nic") &&
            strcmp(nic_name(&devices->items[i]), name) == 0) {
            return true;
        }
    }
    return false;
}

static bool has_all_nics(const struct device_set *devices, const struct device_set *of)
{
    for (size_t i = 0; i < of->count; i++) {
        if (str_eq(settings_get(&of->items[i].options, "type"), "nic") && !has_nic(devices, nic_name(&of->items[i]))) {
            return false;
        }
    }
    return true;
}

bool guest_begins_anew(const struct spec *before, const struct spec *after)
{
    static const char *const keys[] = {"cloud-init.vendor-data", "cloud-init.user-data", "cloud-init.network-config",
                                       "user.vendor-data",       "user.user-data",       "user.network-config"};
    for (size_t i = 0; i < countof(keys); i++) {
        if (!str_eq(settings_get(&before->config, keys[i]), settings_get(&after->config, keys[i]))) {
            return true;
        }
    }
    return !has_all_nics(&before->devices, &after->devices) || !has_all_nics(&after->devices, &before->devices);
}
