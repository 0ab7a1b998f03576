/* The settings of an instance from another hypervisor, except for its NICs; see disk_source.h. */
#include "disk_source.h"

#include "foreign_hardware.h"
#include "foreign_profiles.h"
#include "import_overrides.h"
#include "proto/core/size.h"
#include "server/model/instances/type_rules.h"
#include "server/model/keys/key_table.h"
#include "server/model/keys/project_name.h"
#include "server/model/keys/size_text.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/machine_hardware.h"
#include "server/model/machines/machine_identity.h"
#include "server/model/machines/ovf_environment.h"
#include <string.h>

typedef Covey__Internal__V1__ForeignMachine Machine;

enum { MIB = 1 << 20 };
#define OVF_DEVICE_NAME "ovf-env"

/* Whether a port of SATA is left after the first `count` drives. */
static bool has_sata_port(const Machine *machine, size_t count)
{
    size_t used = 0;
    for (size_t i = 0; i < count; i++) {
        used += str_eq(machine->drives[i]->bus, "sata");
    }
    return used < MACHINE_SATA_DRIVES_MAX;
}

const char *foreign_drive_bus(const Machine *machine, size_t index)
{
    const char *bus = machine->drives[index]->bus;
    return str_empty(bus) || (str_eq(bus, "sata") && !has_sata_port(machine, index)) ? NULL : bus;
}

/* The disk grows to a larger size of the profiles. */
static void add_root(const Machine *machine, const char *pool, const struct device_set *profiles, struct spec *own,
                     struct arena *arena)
{
    const struct device_settings *root = root_device(profiles);
    const int64_t bytes = machine->drives[0]->disk->bytes;
    int64_t size = 0;
    if (root == NULL && str_empty(pool)) {
        return; /* the admission says what to do */
    }
    struct settings *options = &devices_add(&own->devices, root != NULL ? root->name : "root", arena)->options;
    if (root != NULL) {
        settings_overlay(options, &root->options, arena);
    }
    if (!machine->container && (machine->proxmox || machine->ova)) { /* the file describes the drive */
        const char *keys = "io.bus io.sector_size " DRIVE_ID_OPTIONS;
        for (char key[WORD_BYTES_MAX]; words_next(&keys, key);) {
            settings_set(options, key, NULL, arena);
        }
    }
    settings_set(options, "type", "disk", arena);
    settings_set(options, "path", "/", arena);
    if (!str_empty(pool)) {
        settings_set(options, "pool", pool, arena);
    }
    if (bytes > 0 && (size_parse(settings_get(options, "size"), &size) != 0 || size < bytes)) {
        settings_set(options, "size", size_text(bytes, arena), arena);
    }
    if (foreign_drive_bus(machine, 0) != NULL) {
        settings_set(options, "io.bus", foreign_drive_bus(machine, 0), arena);
    }
    settings_from_map(options, machine->drives[0]->options, machine->drives[0]->n_options, arena);
    if (machine->drives[0]->read_only) {
        settings_set(options, "readonly", "true", arena);
    }
}

static void add_ovf_cd(const Machine *machine, struct spec *own, struct arena *arena)
{
    struct settings *options = &devices_add(&own->devices, OVF_DEVICE_NAME, arena)->options;
    settings_set(options, "type", "disk", arena);
    settings_set(options, "source", DEVICE_OVF, arena);
    settings_set(options, "io.bus", has_sata_port(machine, machine->n_drives) ? "sata" : "usb", arena);
}

/* The state arrives for the device of this name, and a machine can have only one TPM. */
static void add_tpm(const struct device_set *profiles, struct spec *own, struct arena *arena)
{
    for (size_t i = 0; i < profiles->count; i++) {
        if (str_eq(settings_get(&profiles->items[i].options, "type"), "tpm")) {
            settings_set(&devices_add(&own->devices, profiles->items[i].name, arena)->options, "type", "none", arena);
        }
    }
    settings_set(&devices_add(&own->devices, MACHINE_TPM_DEVICE, arena)->options, "type", "tpm", arena);
}

void foreign_add_settings(const Machine *machine, const char *pool, const struct device_set *profiles, struct spec *own,
                          struct arena *arena)
{
    struct settings *config = &own->config;
    const int64_t mib = machine->memory_bytes / MIB, mib_min = machine->container ? 1 : MACHINE_MEMORY_MIB_MIN;
    settings_from_map(config, machine->config, machine->n_config, arena);
    if (machine->cpus > 0) {
        settings_set(config, "limits.cpu", arena_printf(arena, "%lld", (long long)machine->cpus), arena);
    }
    if (machine->memory_bytes > 0) {
        settings_set(config, "limits.memory", size_text((mib > mib_min ? mib : mib_min) * MIB, arena), arena);
    }
    add_root(machine, pool, profiles, own, arena);
    if (machine->container) {
        return;
    }
    settings_set(config, "security.csm", machine->bios ? "true" : "false", arena);
    settings_set(config, "security.secureboot", machine->secure_boot && !machine->bios ? "true" : "false", arena);
    settings_set(config, "image.os", machine->windows ? "Windows" : NULL, arena);
    if (machine->tpm) {
        add_tpm(profiles, own, arena);
    }
    if (machine->ovf_environment) {
        add_ovf_cd(machine, own, arena);
    }
}

/* ---- notes ---- */

static bool is_on(const struct instance *instance, const char *key)
{
    return key_bool(&instance_keys, key, settings_get(&instance->expanded.config, key));
}

static void note_arrival(const Machine *machine, const struct instance *instance, struct foreign_notes *notes)
{
    if (machine->container) {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s is %s container", instance->name,
                          is_on(instance, "security.privileged") ? "a privileged" : "an unprivileged");
        return;
    }
    const struct device_settings *root = root_device(&instance->expanded.devices);
    const char *bus = root != NULL ? settings_get(&root->options, "io.bus") : NULL;
    const char *firmware = is_on(instance, "security.csm")          ? "a BIOS"
                           : is_on(instance, "security.secureboot") ? "UEFI and Secure Boot"
                                                                    : "UEFI without Secure Boot";
    foreign_notes_add(notes, FOREIGN_NOTE_OTHER,
                      machine->lacks_boot_disk ? "%s has %s, and a root disk on %s"
                                               : "%s boots with %s, from a disk on %s",
                      instance->name, firmware, bus != NULL ? bus : "virtio-scsi");
}

static void note_lost_key(const char *key, const char *value, bool is_overridden, struct foreign_notes *notes)
{
    const bool is_forbidden =
        !is_overridden && words_contain("boot.host_shutdown_timeout limits.memory.swap raw.idmap", key);
    foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s=%s was not carried over%s%s", key, value,
                      is_forbidden ? ", because the project forbids low-level keys" : "",
                      str_eq(key, "raw.idmap") ? "; the container has other IDs on the host" : "");
}

void foreign_note_settings(const Machine *machine, const Covey__V1__ImportOverrides *overrides,
                           const struct instance *instance, struct foreign_notes *notes)
{
    const char *declared = settings_get(&instance->own.config, OVF_DECLARED_KEY);
    note_arrival(machine, instance, notes);
    foreign_notes_add_read(notes, machine);
    foreign_hardware_note(machine, instance, notes);
    for (size_t i = 0; i < machine->n_config; i++) {
        const char *key = machine->config[i]->key, *own = settings_get(&instance->own.config, key);
        if (!str_prefix(key, "user.") && !str_eq(key, MACHINE_SMBIOS_UUID_KEY) &&
            (own == NULL || str_eq(own, FOREIGN_NO_HOST_IDS))) {
            note_lost_key(key, machine->config[i]->value, import_overrides_have_key(overrides, key), notes);
        }
    }
    for (size_t i = 0; i < machine->n_drives; i++) {
        if (!str_empty(machine->drives[i]->bus) && foreign_drive_bus(machine, i) == NULL) {
            foreign_notes_add(notes, FOREIGN_NOTE_BOOT,
                              "SATA has %d ports, so the other drives need the guest's virtio drivers, and have other "
                              "names in /dev/disk/by-id",
                              MACHINE_SATA_DRIVES_MAX);
            break;
        }
    }
    if (machine->ovf_environment && declared != NULL) {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "The guest gets these OVF properties on a CD: %s", declared);
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER,
                          "Set them before the first start with: covey config set %s " OVF_PROPERTY_PREFIX
                          "PROPERTY=VALUE%s",
                          instance->name, project_option(instance->project, notes->arena));
    }
}
