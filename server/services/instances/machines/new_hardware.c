/* See new_hardware.h. */
#include "new_hardware.h"

#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_cpu.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/machine_hardware.h"
#include "server/model/machines/machine_identity.h"
#include "server/model/machines/machine_system.h"
#include <stdcountof.h>
#include <string.h>
#include <strings.h>

/* Backups and migrations do not name their sender. Only LXD and Incus set volatile.vsock_id, and only covey the CPU. */
static const char *choose_drive_ids(const struct settings *original)
{
    if (original == NULL) {
        return "whole";
    }
    const char *known = settings_get(original, MACHINE_DRIVE_IDS_KEY);
    if (known != NULL || settings_get(original, "volatile.vsock_id") == NULL ||
        settings_get(original, MACHINE_CPU_KEY) != NULL) {
        return known;
    }
    const bool is_incus =
        settings_get(original, MACHINE_VERSION_KEY) != NULL || settings_get(original, "volatile.vm.boot_state") != NULL;
    return is_incus ? "incus" : "lxd-short";
}

static bool lacks_tpm(const struct device_set *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (str_eq(settings_get(&devices->items[i].options, "type"), "tpm")) {
            return false;
        }
    }
    return devices_find(devices, MACHINE_TPM_DEVICE) == NULL;
}

static void add_missing(struct spec *own, const struct spec *expanded, const char *key, const char *value,
                        struct arena *arena)
{
    if (settings_get(&expanded->config, key) == NULL) {
        settings_set(&own->config, key, value, arena);
    }
}

/* Windows 11 needs UEFI, and the versions that boot with a BIOS need no TPM. */
static void prepare_windows(struct spec *own, const struct spec *expanded, struct arena *arena)
{
    add_missing(own, expanded, "hardware.cd_bus", "usb", arena);
    add_missing(own, expanded, "hardware.clock", "localtime", arena);
    add_missing(own, expanded, "hardware.hyperv", "true", arena);
    if (key_bool(&instance_keys, "security.csm", settings_get(&expanded->config, "security.csm"))) {
        return;
    }
    add_missing(own, expanded, "security.secureboot", "true", arena);
    /* A device of the type none is only in `own`. */
    if (lacks_tpm(&expanded->devices) && lacks_tpm(&own->devices)) {
        settings_set(&devices_add(&own->devices, MACHINE_TPM_DEVICE, arena)->options, "type", "tpm", arena);
    }
}

bool machine_runs_windows(const struct settings *config)
{
    return machine_system_is_windows(settings_get(config, "image.os"));
}

/* LXD and Incus give every machine Hyper-V's features without a key, and Incus gives Windows a local clock. A machine
 * that was installed from a CD names no system, and may have Windows. `sender` is the scheme of its drives' IDs. */
static void keep_implicit_hardware(struct spec *own, const struct spec *expanded, const char *sender,
                                   struct arena *arena)
{
    const bool is_windows = machine_runs_windows(&expanded->config);
    if (sender == NULL || (!str_prefix(sender, "incus") && !str_prefix(sender, "lxd"))) {
        return;
    }
    if (is_windows || str_empty(settings_get(&expanded->config, "image.os"))) {
        add_missing(own, expanded, "hardware.hyperv", "true", arena);
    }
    if (is_windows && str_prefix(sender, "incus")) {
        add_missing(own, expanded, "hardware.clock", "localtime", arena);
    }
}

void machine_complete_hardware(struct spec *own, const struct spec *expanded, const struct settings *original,
                               struct arena *arena)
{
    add_missing(own, expanded, MACHINE_DRIVE_IDS_KEY, choose_drive_ids(original), arena);
    if (original != NULL && settings_get(original, MACHINE_CPU_KEY) == NULL) { /* it has not run under covey */
        keep_implicit_hardware(own, expanded, choose_drive_ids(original), arena);
    }
    if (original != NULL) {
        settings_set(&own->config, MACHINE_GENERATION_KEY, NULL, arena);
    } else if (machine_runs_windows(&expanded->config)) {
        prepare_windows(own, expanded, arena);
    }
}

void machine_keep_hardware_keys(const struct settings *old, struct settings *next, struct arena *arena)
{
    static const char *const keys[] = {MACHINE_DRIVE_IDS_KEY, MACHINE_GENERATION_KEY, MACHINE_SMBIOS_UUID_KEY};
    for (size_t i = 0; i < countof(keys); i++) {
        if (settings_get(next, keys[i]) == NULL) {
            settings_set(next, keys[i], settings_get(old, keys[i]), arena);
        }
    }
}
