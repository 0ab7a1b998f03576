/* See fixed_addresses.h. */
#include "fixed_addresses.h"

#include "server/core/operations/warn.h"
#include "server/model/devices/application_nics.h"
#include "server/model/instances/oci_rules.h"
#include "server/services/networks/addresses/devices.h"
#include <stdcountof.h>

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
    for (size_t i = 0; i < countof(keys); i++) {
        settings_set(&copy->options, keys[i], settings_get(options, keys[i]), arena);
    }
}

static int check_nics(struct sql *sql, void *ud, struct error *err)
{
    const struct fixed_nics *nics = ud;
    return networks_check_devices(sql, nics->project, NULL, &nics->devices, err);
}

/* Admission cannot refuse these at a creation, when the image is not yet known to be an application. */
static void warn_of_unused_options(struct op *op, const struct instance *instance)
{
    for (size_t i = 0; i < instance->own.devices.count; i++) {
        const struct device_settings *one = &instance->own.devices.items[i];
        const struct device device = {one->name, (const struct device_option *)one->options.items, one->options.count};
        const char *option = nic_application_option(&device);
        if (option != NULL && settings_get(&instance->own.config, OCI_INSTANCE_KEY) == NULL) {
            op_warn(op,
                    "The option %s of device %s has no effect, because %s is not an application. Configure the "
                    "interface in the guest.",
                    option, one->name, instance->name);
        }
    }
}

void fixed_addresses_warn(struct op *op, const struct instance *instance, struct arena *arena)
{
    struct fixed_nics nics = {.project = instance->project_id};
    struct error why = ERROR_INIT;
    if (op == NULL) {
        return;
    }
    warn_of_unused_options(op, instance);
    for (size_t i = 0; i < instance->expanded.devices.count; i++) {
        add_nic(&nics, &instance->expanded.devices.items[i], arena);
    }
    if (nics.devices.count > 0 &&
        daemon_read(the_daemon, DB_LOCAL, check_nics, &nics, NULL, &why) == STATUS_INVALID_ARGUMENT) {
        op_warn(op, "The network does not assign the fixed address of %s, so the guest must set it. %s.",
                instance->name, why.text);
    }
}
