/* The settings of a machine from another hypervisor; see disk_source.h. Its NICs take the place of those in its
 * profiles, in order. The names of its former networks mean nothing here, so further NICs are not connected. */
#include "disk_source.h"

#include "proto/core/size.h"
#include "server/model/machine_hardware.h"
#include "server/model/project_name.h"
#include "server/model/size_text.h"
#include "server/model/type_rules.h"
#include <string.h>

typedef Covey__Internal__V1__ForeignMachine Machine;

enum { MIB = 1 << 20 };

const char *foreign_drive_bus(const Machine *machine, size_t index)
{
    const char *bus = machine->drives[index]->bus;
    size_t earlier = 0;
    for (size_t i = 0; i < index; i++) {
        earlier += str_eq(machine->drives[i]->bus, "sata");
    }
    return str_empty(bus) || (str_eq(bus, "sata") && earlier >= MACHINE_SATA_DRIVES_MAX) ? NULL : bus;
}

static bool is_nic(const struct device_settings *device)
{
    return str_eq(settings_get(&device->options, "type"), "nic");
}

const char *foreign_nic_name(const struct device_set *expanded, size_t index, struct arena *arena)
{
    size_t number = 0;
    for (size_t i = 0; i < expanded->count; i++) {
        if (is_nic(&expanded->items[i]) && number++ == index) {
            return expanded->items[i].name;
        }
    }
    for (size_t suffix = number;; suffix++) {
        const char *name = arena_printf(arena, "eth%zu", suffix);
        if (devices_find(expanded, name) == NULL && number++ == index) {
            return name;
        }
    }
}

/* Returns the options of the instance's own copy of a device. */
static struct settings *override_device(const struct device_settings *device, struct spec *own, struct arena *arena)
{
    struct settings *options = &devices_add(&own->devices, device->name, arena)->options;
    settings_overlay(options, &device->options, arena);
    return options;
}

/* The disk grows to a larger size of the profiles. */
static void add_root(const Machine *machine, const char *pool, const struct spec *expanded, struct spec *own,
                     struct arena *arena)
{
    const struct device_settings *root = root_device(&expanded->devices);
    const int64_t bytes = machine->drives[0]->disk->bytes;
    int64_t size = 0;
    if (root == NULL && str_empty(pool)) {
        return; /* the admission says what to do */
    }
    struct settings *options =
        override_device(root != NULL ? root : &(struct device_settings){.name = "root"}, own, arena);
    settings_set(options, "type", "disk", arena);
    settings_set(options, "path", "/", arena);
    if (!str_empty(pool)) {
        settings_set(options, "pool", pool, arena);
    }
    if (size_parse(settings_get(options, "size"), &size) != 0 || size < bytes) {
        settings_set(options, "size", size_text(bytes, arena), arena);
    }
    if (foreign_drive_bus(machine, 0) != NULL) {
        settings_set(options, "io.bus", foreign_drive_bus(machine, 0), arena);
    }
}

static bool needs_emulated_nic(const Machine *machine, size_t index)
{
    return index < machine->n_nics ? !machine->nics[index]->virtio : machine->lacks_virtio;
}

void foreign_add_settings(const Machine *machine, const char *pool, const struct spec *expanded, struct spec *own,
                          struct arena *arena)
{
    struct settings *config = &own->config;
    if (machine->cpus > 0) {
        settings_set(config, "limits.cpu", arena_printf(arena, "%lld", (long long)machine->cpus), arena);
    }
    if (machine->memory_bytes > 0) {
        const int64_t mib = machine->memory_bytes / MIB;
        settings_set(config, "limits.memory",
                     size_text((mib > MACHINE_MEMORY_MIB_MIN ? mib : MACHINE_MEMORY_MIB_MIN) * MIB, arena), arena);
    }
    settings_set(config, "security.csm", machine->bios ? "true" : "false", arena);
    settings_set(config, "security.secureboot", machine->secure_boot && !machine->bios ? "true" : "false", arena);
    settings_set(config, "image.os", machine->windows ? "Windows" : NULL, arena);
    add_root(machine, pool, expanded, own, arena);
    for (size_t i = 0, index = 0; i < expanded->devices.count; i++) {
        if (is_nic(&expanded->devices.items[i]) && needs_emulated_nic(machine, index++)) {
            settings_set(override_device(&expanded->devices.items[i], own, arena), "model", "e1000e", arena);
        }
    }
}

/* ---- notes ---- */

static const char *note_nic(const Machine *machine, size_t index, const struct instance *instance, struct arena *arena)
{
    const Covey__Internal__V1__ForeignNic *nic = machine->nics[index];
    const char *name = foreign_nic_name(&instance->expanded.devices, index, arena);
    const struct device_settings *device = devices_find(&instance->expanded.devices, name);
    if (device == NULL) {
        return arena_printf(arena,
                            "The NIC of the network \"%s\" is not connected; add it with: covey config device add %s "
                            "%s nic network=NETWORK%s%s",
                            nic->network, instance->name, name, nic->virtio ? "" : " model=e1000e",
                            project_option(instance->project, arena));
    }
    const char *fixed = settings_get(&device->options, "hwaddr");
    const char *address =
        fixed != NULL ? fixed : settings_get(&instance->own.config, arena_printf(arena, "volatile.%s.hwaddr", name));
    if (str_empty(nic->address) || address == NULL || strcasecmp(address, nic->address) == 0) {
        return NULL;
    }
    return arena_printf(arena, "%s has the MAC address %s, because %s", name, address,
                        fixed != NULL ? "its profile sets that" : arena_printf(arena, "%s is in use", nic->address));
}

json_t *foreign_notes(const Machine *machine, const struct instance *instance, struct arena *arena)
{
    const struct device_settings *root = root_device(&instance->expanded.devices);
    const char *bus = root != NULL ? settings_get(&root->options, "io.bus") : NULL;
    const char *firmware = machine->bios          ? "a BIOS"
                           : machine->secure_boot ? "UEFI and Secure Boot"
                                                  : "UEFI without Secure Boot";
    json_t *notes = json_array();
    json_array_append_new(notes, json_sprintf("%s boots with %s, from a disk on %s", instance->name, firmware,
                                              bus != NULL ? bus : "virtio-scsi"));
    for (size_t i = 0; i < machine->n_notes; i++) {
        json_array_append_new(notes, json_string(machine->notes[i]));
    }
    for (size_t i = 0; i < machine->n_drives; i++) {
        if (!str_empty(machine->drives[i]->bus) && foreign_drive_bus(machine, i) == NULL) {
            json_array_append_new(notes, json_sprintf("SATA has %d ports, so the other drives need the guest's virtio "
                                                      "drivers",
                                                      MACHINE_SATA_DRIVES_MAX));
            break;
        }
    }
    for (size_t i = 0; i < machine->n_nics; i++) {
        const char *note = note_nic(machine, i, instance, arena);
        if (note != NULL) {
            json_array_append_new(notes, json_string(note));
        }
    }
    return notes;
}
