/* See by_type.h. */
#include "by_type.h"

#include "server/model/devices/application_nics.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/instances/type_rules.h"
#include "server/model/machines/machine_hardware.h"
#include <stdcountof.h>

static int check_keys(const struct instance *next, const struct settings *accepted, struct arena *arena,
                      struct error *err)
{
    const struct settings own = settings_changed(accepted, &next->own.config, arena);
    for (size_t i = 0; i < own.count; i++) {
        if (instance_key_check_type(own.items[i].key, next->type, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (next->type != INSTANCE_TYPE_MACHINE) {
        return STATUS_OK;
    }
    const struct settings *all = &next->expanded.config;
    const struct settings changed = settings_changed(accepted, all, arena);
    if (machine_check_memory(settings_get(&changed, "limits.memory"), err) != STATUS_OK ||
        machine_check_cpus(settings_get(&changed, "limits.cpu"), err) != STATUS_OK ||
        machine_check_raw(settings_get(&changed, "raw.qemu"), settings_get(&changed, "raw.qemu.conf"), err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (settings_get(&changed, "security.csm") == NULL &&
        str_eq(settings_get(accepted, "security.secureboot"), settings_get(all, "security.secureboot"))) {
        return STATUS_OK;
    }
    return machine_check_firmware(settings_get(all, "security.csm"), settings_get(all, "security.secureboot"), err);
}

static size_t count_with(const struct device_set *devices, const char *option, const char *value)
{
    size_t count = 0;
    for (size_t i = 0; i < devices->count; i++) {
        count += str_eq(settings_get(&devices->items[i].options, option), value);
    }
    return count;
}

static int check_counts(const struct device_set *changed, const struct device_set *all, struct error *err)
{
    static const struct {
        const char *bus;
        size_t max;
    } buses[] = {{"sata", MACHINE_SATA_DRIVES_MAX}, {"usb", MACHINE_USB_DRIVES_MAX}};
    if (count_with(changed, "type", "tpm") > 0 && count_with(all, "type", "tpm") > 1) {
        return error_invalid(err, "devices", "A virtual machine can have only one device of type tpm");
    }
    for (size_t i = 0; i < countof(buses); i++) {
        if (count_with(all, "io.bus", buses[i].bus) > buses[i].max) {
            return error_invalid(err, "devices", "A virtual machine can have at most %zu disks with io.bus=%s",
                                 buses[i].max, buses[i].bus);
        }
    }
    return STATUS_OK;
}

static struct device device_of(const struct device_settings *one)
{
    return (struct device){one->name, (const struct device_option *)one->options.items, one->options.count};
}

static int refuse_application_option(const struct device *device, struct error *err)
{
    const char *option = nic_application_option(device);
    if (option == NULL) {
        return STATUS_OK;
    }
    return device__invalid(device, err,
                           "This value of option \"%s\" needs an application; other instances configure their "
                           "interfaces themselves",
                           option);
}

int admission_refuse_application_options(const struct device_set *own, struct error *err)
{
    for (size_t i = 0; i < own->count; i++) {
        const struct device device = device_of(&own->items[i]);
        if (refuse_application_option(&device, err) != STATUS_OK) {
            return error_prefix(err, "Invalid devices");
        }
    }
    return STATUS_OK;
}

/* Whether a new container is an application is known only from its original, or when its image has been unpacked. */
static bool may_have_application_option(const struct instance *next, const struct spec *original, const char *device)
{
    if (next->type == INSTANCE_TYPE_MACHINE) {
        return false;
    }
    if (original == NULL || settings_get(&original->config, OCI_INSTANCE_KEY) != NULL) {
        return true;
    }
    const struct device_settings *stored = devices_find(&original->devices, device);
    const struct device had = stored != NULL ? device_of(stored) : (struct device){0};
    return nic_application_option(&had) != NULL;
}

static int check_application_options(const struct instance *next, const struct device *device, bool is_new,
                                     const struct spec *original, struct error *err)
{
    if (devices_find(&next->own.devices, device->name) == NULL ||
        settings_get(&next->own.config, OCI_INSTANCE_KEY) != NULL ||
        (is_new && may_have_application_option(next, original, device->name))) {
        return STATUS_OK;
    }
    return refuse_application_option(device, err);
}

static int check_devices(const struct instance *next, const struct device_set *accepted, const struct spec *original,
                         struct arena *arena, struct error *err)
{
    const struct device_set changed = devices_changed(accepted, &next->expanded.devices, arena);
    for (size_t i = 0; i < changed.count; i++) {
        const struct device_settings *one = &changed.items[i];
        const struct device device = device_of(one);
        const bool ignored = devices_find(&next->own.devices, one->name) == NULL &&
                             !device_type_applies(device_get(&device, "type"), next->type);
        if ((!ignored && device_check_type(&device, next->type, err) != STATUS_OK) ||
            check_application_options(next, &device, accepted->count == 0, original, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return next->type == INSTANCE_TYPE_MACHINE ? check_counts(&changed, &next->expanded.devices, err) : STATUS_OK;
}

int admission_check_type(const struct instance *next, const struct spec *accepted, const struct spec *original,
                         struct arena *arena, struct error *err)
{
    if (check_keys(next, &accepted->config, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_devices(next, &accepted->devices, original, arena, err) == STATUS_OK
               ? STATUS_OK
               : error_prefix(err, "Invalid devices");
}
