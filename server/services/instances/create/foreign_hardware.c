/* See foreign_hardware.h. */
#include "foreign_hardware.h"

#include "server/model/keys/key_table.h"
#include "server/model/keys/project_name.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/machine_identity.h"

typedef Covey__Internal__V1__ForeignMachine Machine;

/* ---- the description ---- */

void foreign_hardware_complete(Machine *machine, struct arena *arena)
{
    struct settings config = {0};
    if (machine->container) {
        return;
    }

    settings_from_map(&config, machine->config, machine->n_config, arena);
    settings_set(&config, MACHINE_PLATFORM_KEY, "generic", arena);
    machine->config = settings_to_map(&config, &covey__internal__v1__foreign_machine__config_entry__descriptor,
                                      &machine->n_config, arena);
}

/* ---- the notes ---- */

static void note_controller(const Machine *machine, const struct settings *root, struct foreign_notes *notes)
{
    const char *former = machine->drives[0]->former_controller;
    if (str_empty(former) || !str_eq(settings_get(root, "io.bus"), "sata")) {
        return;
    }
    foreign_notes_add(notes, FOREIGN_NOTE_BOOT, "The root disk is on SATA instead of %s; %s", former,
                      machine->windows ? "Windows XP and Server 2003 have no driver for that, and later versions may "
                                         "stop with INACCESSIBLE_BOOT_DEVICE until they have booted in safe mode once"
                                       : "a guest that boots without the driver ahci does not find it");
}

/* The reader of the file does not know that the user removes the device. */
static void correct_tpm_note(const struct instance *instance, struct foreign_notes *notes)
{
    const struct device_settings *tpm = devices_find(&instance->own.devices, MACHINE_TPM_DEVICE);
    if (tpm == NULL || str_eq(settings_get(&tpm->options, "type"), "tpm")) {
        return;
    }
    for (size_t i = 0; i < notes->count; i++) {
        if (str_prefix(notes->items[i].text, FOREIGN_NOTE_TPM_PREFIX)) {
            notes->items[i].text = FOREIGN_NOTE_TPM_PREFIX
                "was left out; if BitLocker or LUKS has unlocked a disk with it, the guest asks for the recovery key";
        }
    }
}

static void note_uuid(const Machine *machine, const struct instance *instance, struct foreign_notes *notes)
{
    struct settings config = {0};
    settings_from_map(&config, machine->config, machine->n_config, notes->arena);
    const char *former = settings_get(&config, MACHINE_SMBIOS_UUID_KEY);
    if (settings_get(&instance->own.config, MACHINE_SMBIOS_UUID_KEY) != NULL) {
        return;
    }
    if (former != NULL) {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER,
                          "The machine has a new SMBIOS UUID, because another instance has %s or the import has unset "
                          "it; a license that is bound to it may need a new activation",
                          former);
    } else if (!machine->proxmox) {
        foreign_notes_add(
            notes, FOREIGN_NOTE_OTHER,
            "The file has no SMBIOS UUID; if a license is bound to the former one, set " MACHINE_SMBIOS_UUID_KEY);
    }
}

void foreign_hardware_note(const Machine *machine, const struct instance *instance, struct foreign_notes *notes)
{
    const struct device_settings *root = root_device(&instance->expanded.devices);
    if (machine->container || root == NULL) {
        return;
    }
    note_controller(machine, &root->options, notes);
    if (!machine->proxmox && !machine->windows && settings_get(&root->options, "io.serial") == NULL &&
        settings_get(&root->options, "io.device_id") == NULL) {
        foreign_notes_add(notes, FOREIGN_NOTE_BOOT,
                          "The file has no disk IDs, so the names in /dev/disk/by-id change; if the guest's fstab has "
                          "them, give each disk its former io.serial or io.device_id");
    }
    correct_tpm_note(instance, notes);
    note_uuid(machine, instance, notes);
    if (!machine->proxmox && !machine->ova && !machine->windows &&
        str_eq(settings_get(&instance->expanded.config, MACHINE_PLATFORM_KEY), "generic")) {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER,
                          "If the disk comes from an image for LXD, its agent starts only after: covey config unset "
                          "%s " MACHINE_PLATFORM_KEY "%s",
                          instance->name, project_option(instance->project, notes->arena));
    }
}
