/* See layout.h. */
#include "layout.h"

#include "server/agent/qemu/cpu_model.h"
#include "server/agent/qemu/hardware/drive_ids.h"
#include "server/agent/qemu/hardware/drive_sectors.h"
#include "server/agent/qemu/hardware/hardware_parts.h"
#include "server/agent/qemu/nic_features.h"
#include "server/agent/system/acceleration.h"
#include "server/agent/system/tools.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_hardware.h"
#include "server/model/machines/machine_identity.h"
#include <stdcountof.h>
#include <sys/stat.h>

enum { PORTS_MAX = 24, CPUS_MAX = 255, MODULES_MAX = 16 };

static const char *const board_keys[] = {"security.secureboot",
                                         "security.csm",
                                         "raw.qemu",
                                         "raw.qemu.conf",
                                         "hardware.clock",
                                         "hardware.hyperv",
                                         MACHINE_PLATFORM_KEY,
                                         MACHINE_SMBIOS_PREFIX "family",
                                         MACHINE_SMBIOS_PREFIX "manufacturer",
                                         MACHINE_SMBIOS_PREFIX "product",
                                         MACHINE_SMBIOS_PREFIX "serial",
                                         MACHINE_SMBIOS_PREFIX "sku",
                                         MACHINE_SMBIOS_PREFIX "version"};
static const char *const board_facts[] = {"emulated",        "smm",      "hugepages",  "spice",      "virtio_vga",
                                          "firmware_bytes",  "memory",   "max_cpus",   "max_memory", "memory_slots",
                                          "fills_functions", "revision", "disk_queues"};

/* The fields of a part that the guest sees, and that the configuration does not decide. */
static const struct {
    const char *name;
    int64_t max; /* of a number; 0 for a flag */
} part_fields[] = {{"port", PORTS_MAX - 1},
                   {"ports", PORTS_MAX},
                   {"slot", HARDWARE_SCSI_SLOTS - 1},
                   {"queues", HARDWARE_QUEUES_MAX},
                   {"mtu", UINT16_MAX},
                   {"offload", 0},
                   {"rom", 0},
                   {"e1000e", 0},
                   {"sata", MACHINE_SATA_DRIVES_MAX - 1},
                   {"usb", MACHINE_USB_DRIVES_MAX - 1},
                   {"sector", SECTOR_LARGE_BYTES},
                   {"ids", DRIVE_IDS_INCUS_SHORT},
                   {"io_ports", (1 << PORTS_MAX) - 1},
                   {"revision", MACHINE_REVISION}};
/* The root disk keeps these while the machine runs, whatever the configuration says. */
static const char *const root_fields[] = {"device", "readonly"};

static bool is_hardware(const json_t *part)
{
    const struct part_kind *kind = parts__kind(part);
    return kind == &drive_part || kind == &adapter_part || kind == &machine_tpm_part || kind == &share_part ||
           kind == &usb_part || kind == &vfio_part;
}

/* Version 0.2 has recorded the bus only for the root disk. */
static const char *bus_of(const json_t *drive)
{
    if (json_object_get(drive, "bus") != NULL) {
        return part_text(drive, "bus");
    }
    return json_object_get(drive, "port") != NULL ? "virtio-blk" : "virtio-scsi";
}

static void copy_part_fields(json_t *to, const json_t *from, bool is_root)
{
    for (size_t i = 0; i < countof(part_fields); i++) {
        hardware__copy_field(to, from, part_fields[i].name);
    }
    for (size_t i = 0; i < countof(root_fields) && is_root; i++) {
        hardware__copy_field(to, from, root_fields[i]);
    }
    if (parts__kind(from) == &drive_part) {
        json_object_set_new(to, "bus", json_string(bus_of(from)));
        hardware__copy_field(to, from, DRIVE_OWN_IDS);
    }
}

/* ---- from a running machine ---- */

static json_t *describe_parts(const struct host *host, const char *key)
{
    json_t *now = devices__recorded(host, key, "now"), *parts = json_array();
    for (size_t i = 0; i < json_array_size(now); i++) {
        const json_t *part = json_array_get(now, i);
        if (is_hardware(part)) {
            json_t *entry = json_pack("{s:s, s:s, s:b}", "device", part_text(part, "device"), "kind",
                                      part_text(part, "kind"), "root", hardware__flag(part, "root"));
            copy_part_fields(entry, part, hardware__flag(part, "root"));
            json_array_append_new(parts, entry);
        }
    }
    json_decref(now);
    return parts;
}

int layout__describe(const struct host *host, const char *key, json_t **out, struct error *err)
{
    json_t *status = NULL;
    *out = NULL;
    if (machine__status(host, key, &status, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *layout =
        json_pack("{s:o, s:b, s:b}", "parts", describe_parts(host, key), "booted", hardware__flag(status, "booted"),
                  "paused", str_eq(part_text(status, "state"), "paused"));
    json_object_update(layout, json_object_get(status, "machine"));
    json_decref(status);
    nic_features__describe(layout);
    if (machine__describe_size(host, key, layout, err) != STATUS_OK) {
        json_decref(layout);
        return (int)err->code;
    }
    *out = layout;
    return STATUS_OK;
}

/* ---- validation ---- */

static bool is_within(const json_t *object, const char *name, int64_t min, int64_t max)
{
    const json_t *value = json_object_get(object, name);
    return json_is_integer(value) && json_integer_value(value) >= min && json_integer_value(value) <= max;
}

static bool is_valid_part(const json_t *part)
{
    for (size_t i = 0; i < countof(part_fields); i++) {
        const json_t *value = json_object_get(part, part_fields[i].name);
        if (value != NULL && !(part_fields[i].max > 0 ? is_within(part, part_fields[i].name, 0, part_fields[i].max)
                                                      : json_is_boolean(value))) {
            return false;
        }
    }
    return !str_empty(part_text(part, "device")) && words_contain("virtio-scsi virtio-blk sata usb", bus_of(part));
}

static bool is_valid_revision(const json_t *layout)
{
    if (json_object_get(layout, "revision") == NULL) {
        return json_object_get(layout, "disk_queues") == NULL;
    }
    return is_within(layout, "revision", 1, MACHINE_REVISION) &&
           is_within(layout, "disk_queues", 1, HARDWARE_QUEUES_MAX) && uuid_valid(part_text(layout, "generation"));
}

static bool is_valid(const json_t *layout)
{
    const json_t *parts = json_object_get(layout, "parts"), *modules = json_object_get(layout, "modules");
    const int64_t memory_max = hardware__number(layout, "max_memory");
    bool valid = json_is_array(parts) && json_is_array(modules) && json_array_size(modules) <= MODULES_MAX &&
                 is_within(layout, "memory", 1, memory_max) && is_within(layout, "max_cpus", 1, CPUS_MAX) &&
                 is_within(layout, "cpus", 1, hardware__number(layout, "max_cpus")) &&
                 is_within(layout, "memory_slots", 0, MODULES_MAX) && is_valid_revision(layout);
    for (size_t i = 0; i < json_array_size(parts); i++) {
        valid = valid && is_valid_part(json_array_get(parts, i));
    }
    for (size_t i = 0; i < json_array_size(modules); i++) {
        const json_t *module = json_array_get(modules, i);
        valid = valid && is_within(module, "slot", 0, MODULES_MAX - 1) && is_within(module, "addr", 0, INT64_MAX) &&
                is_within(module, "size", 1, memory_max);
    }
    return valid;
}

int layout__check(const json_t *layout, bool emulated, struct error *err)
{
    static const struct {
        const char *fact, *module;
    } modules[] = {{"spice", "ui-spice-core"}, {"virtio_vga", "hw-display-virtio-vga"}};
    if (!is_valid(layout)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The description of the machine's hardware is invalid");
    }
    if (hardware__flag(layout, "emulated") != emulated) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The virtual machine ran %s, but this member %s",
                         emulated ? "under KVM" : "under emulation", emulated ? "emulates machines" : "uses KVM");
    }
    for (size_t i = 0; i < countof(modules); i++) {
        if (hardware__flag(layout, modules[i].fact) && !machine__has_module(modules[i].module)) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "The virtual machine needs QEMU's module %s, which this member lacks", modules[i].module);
        }
    }
    return nic_features__check(layout, err);
}

static int64_t measure_firmware(const struct firmware *firmware)
{
    struct stat st;
    return firmware->code != NULL && stat(firmware->code, &st) == 0 ? st.st_size : 0;
}

/* The firmware's contents are part of the state, so only its kind and size must agree. */
static int compare_firmware(const json_t *layout, const struct firmware *firmware, struct error *err)
{
    if (hardware__flag(layout, "smm") != firmware->needs_smm ||
        hardware__number(layout, "firmware_bytes") != measure_firmware(firmware)) {
        return error_set(
            err, STATUS_FAILED_PRECONDITION,
            "This member's UEFI firmware has another size or kind than the one that the virtual machine booted");
    }
    return STATUS_OK;
}

static bool booted_with(const json_t *layout, const char *key)
{
    return key_bool(&instance_keys, key, json_string_value(json_object_get(json_object_get(layout, "config"), key)));
}

static int check_tpm(const json_t *layout, struct error *err)
{
    const json_t *parts = json_object_get(layout, "parts");
    for (size_t i = 0; i < json_array_size(parts); i++) {
        if (str_eq(part_text(json_array_get(parts, i), "kind"), machine_tpm_part.name) && !host__has_tool("swtpm")) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "The virtual machine has a TPM, and this member lacks swtpm");
        }
    }
    return STATUS_OK;
}

int layout__check_host(const json_t *layout, struct arena *arena, struct error *err)
{
    struct firmware firmware = {0};
    bool emulated = false;
    if (acceleration_choose(&emulated, err) != STATUS_OK || layout__check(layout, emulated, err) != STATUS_OK ||
        machine_cpu__check_layout(layout, arena, err) != STATUS_OK || check_tpm(layout, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!booted_with(layout, "security.csm") &&
        firmware__find("", booted_with(layout, "security.secureboot"), arena, &firmware, err) != STATUS_OK) {
        return (int)err->code;
    }
    return compare_firmware(layout, &firmware, err);
}

/* ---- a start ---- */

const char *layout__key(const struct runtime_start *start, const char *key)
{
    const struct runtime_arrival *arrival = start->arrival;
    if (arrival == NULL || (!arrival->trusted && str_prefix(key, "raw."))) {
        return config__get(start->view->spec, key);
    }
    return json_string_value(json_object_get(json_object_get(arrival->layout, "config"), key));
}

int64_t layout__revision(const struct runtime_start *start)
{
    return start->arrival != NULL ? hardware__number(start->arrival->layout, "revision")
                                  : hardware__revision(start->view);
}

/* The ID is no part of QEMU's state. After loading a state, QEMU gives the guest the ID of its own start. */
static void add_generation(const struct runtime_start *start, json_t *facts)
{
    const bool moves = start->arrival != NULL && start->arrival->move != NULL;
    const char *id = moves ? part_text(start->arrival->layout, "generation")
                           : config__get(start->view->spec, MACHINE_GENERATION_KEY);
    char fresh[37];
    if (id == NULL || !uuid_valid(id)) {
        uuid_new(fresh);
        id = fresh;
    }
    json_object_set_new(facts, "generation", json_string(id));
    devices__decide(start->view, "uuid", "generation", id);
}

static json_t *choose_new_board(const struct runtime_start *start, bool emulated, bool smm, long address_bits,
                                struct error *err)
{
    json_t *limits = machine__describe_limits(start->view->host, start->view->spec, err);
    if (limits == NULL) {
        return NULL;
    }
    json_t *facts = machine__size_bounds(limits, address_bits);
    if (emulated && smm) { /* it cannot get more CPUs (size.c), and empty sockets lengthen the boot */
        json_object_set(facts, "max_cpus", json_object_get(limits, "cpus"));
    }
    hardware__copy_field(facts, limits, "memory");
    hardware__copy_field(facts, limits, "hugepages");
    json_object_update_new(facts, json_pack("{s:b, s:b, s:b, s:b}", "fills_functions", true, "emulated", emulated,
                                            "spice", machine__has_module("ui-spice-core"), "virtio_vga",
                                            machine__has_module("hw-display-virtio-vga")));
    if (layout__revision(start) > 0) {
        json_object_update_new(facts,
                               json_pack("{s:I, s:I}", "revision", (json_int_t)layout__revision(start), "disk_queues",
                                         (json_int_t)hardware__count_queues(start->view->spec, HARDWARE_QUEUES_MAX)));
    }
    json_decref(limits);
    return facts;
}

static json_t *repeat_board(const json_t *layout, const struct firmware *firmware, struct error *err)
{
    if (compare_firmware(layout, firmware, err) != STATUS_OK) {
        return NULL;
    }
    json_t *facts = json_object();
    for (size_t i = 0; i < countof(board_facts); i++) {
        hardware__copy_field(facts, layout, board_facts[i]);
    }
    return facts;
}

json_t *layout__choose_board(const struct runtime_start *start, const struct firmware *firmware, bool emulated,
                             long address_bits, struct error *err)
{
    json_t *facts = start->arrival != NULL ? repeat_board(start->arrival->layout, firmware, err)
                                           : choose_new_board(start, emulated, firmware->needs_smm, address_bits, err);
    if (facts == NULL) {
        return NULL;
    }
    if (layout__revision(start) > 0) {
        add_generation(start, facts);
    }
    json_t *config = json_object();
    for (size_t i = 0; i < countof(board_keys); i++) {
        json_object_set_new(config, board_keys[i], json_string(layout__key(start, board_keys[i]))); /* skips NULL */
    }
    json_object_update_new(facts, json_pack("{s:b, s:I, s:o}", "smm", firmware->needs_smm, "firmware_bytes",
                                            (json_int_t)measure_firmware(firmware), "config", config));
    return facts;
}

static const json_t *find_counterpart(const json_t *parts, const json_t *part)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *other = json_array_get(parts, i);
        const bool is_root = hardware__flag(part, "root");
        if (str_eq(part_text(other, "kind"), part_text(part, "kind")) && hardware__flag(other, "root") == is_root &&
            (is_root || str_eq(part_text(other, "device"), part_text(part, "device")))) {
            return other;
        }
    }
    return NULL;
}

int layout__place_parts(const struct runtime_start *start, struct error *err)
{
    const json_t *placed = start->arrival != NULL ? json_object_get(start->arrival->layout, "parts") : NULL;
    const json_t *parts = start->view->parts;
    for (size_t i = 0; i < json_array_size(placed); i++) {
        if (find_counterpart(parts, json_array_get(placed, i)) == NULL) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "The virtual machine cannot continue without its device \"%s\"",
                             part_text(json_array_get(placed, i), "device"));
        }
    }
    for (size_t i = 0; i < json_array_size(parts) && placed != NULL; i++) {
        json_t *part = json_array_get(parts, i);
        const json_t *entry = find_counterpart(placed, part);
        if (is_hardware(part) && entry == NULL) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "The virtual machine cannot continue with the device \"%s\", which it did not have",
                             part_text(part, "device"));
        }
        if (is_hardware(part)) {
            copy_part_fields(part, entry, hardware__flag(part, "root"));
        }
    }
    return STATUS_OK;
}
