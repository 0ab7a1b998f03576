/* See fixed_addresses.h. */
#include "fixed_addresses.h"

#include "server/core/operations/warn.h"
#include "server/services/networks/addresses/devices.h"

struct fixed_nics {
    int64_t project;
    struct device_set devices; /* with only the options that concern their addresses */
};

static void add_nic(struct fixed_nics *nics, const struct device_settings *device, struct arena *arena)
{
    static const char *const keys[] = {
        "type", "network", "ipv4.address", "ipv6.address", "security.ipv4_filtering", "security.ipv6_filtering"};
    const struct settings *options = &device->options;
    if (settings_get(options, "network") == NULL ||
        (settings_get(options, "ipv4.address") == NULL && settings_get(options, "ipv6.address") == NULL)) {
        return;
    }
    struct device_settings *copy = devices_add(&nics->devices, device->name, arena);
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        settings_set(&copy->options, keys[i], settings_get(options, keys[i]), arena);
    }
}

static int check_nics(struct sql *sql, void *ud, struct error *err)
{
    const struct fixed_nics *nics = ud;
    return networks_check_devices(sql, nics->project, NULL, &nics->devices, err);
}

void fixed_addresses_warn(struct op *op, const struct instance *instance, struct arena *arena)
{
    struct fixed_nics nics = {.project = instance->project_id};
    struct error why = ERROR_INIT;
    for (size_t i = 0; op != NULL && i < instance->expanded.devices.count; i++) {
        add_nic(&nics, &instance->expanded.devices.items[i], arena);
    }
    if (nics.devices.count > 0 &&
        daemon_read(the_daemon, DB_LOCAL, check_nics, &nics, NULL, &why) == STATUS_INVALID_ARGUMENT) {
        op_warn(op, "The network does not assign the fixed address of %s, so the guest must set it. %s.",
                instance->name, why.text);
    }
}
