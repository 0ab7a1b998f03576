/* See drive_buses.h. */
#include "drive_buses.h"

#include "drive_ids.h"
#include "drives.h"
#include "server/agent/qemu/machine.h"
#include "server/model/machines/machine_hardware.h"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#define USB_SUFFIX "-usb"     /* of the ID of the USB device that contains a drive */
#define EMPTY_SUFFIX "-empty" /* of the node that a SATA device has at first */

/* Drives fill the USB ports from the last one, because QEMU gives the first free one to the host's devices. */
enum { USB_LAST_PORT = 8 };

static bool is_on(const json_t *part, const char *bus)
{
    return str_eq(part_text(part, "bus"), bus);
}

bool drive_buses__is_sata(const json_t *part)
{
    return is_on(part, "sata");
}

int drive_buses__choose_address(struct device_view *view, json_t *part, struct error *err)
{
    static const struct slot_bus scsi = {"slot", "SCSI", HARDWARE_SCSI_SLOTS, true};
    static const struct slot_bus sata = {"sata", "SATA", MACHINE_SATA_DRIVES_MAX, false};
    static const struct slot_bus usb = {"usb", "USB", MACHINE_USB_DRIVES_MAX, false};
    if (is_on(part, "virtio-scsi")) {
        return hardware__choose_slot(view, part, &scsi, err);
    }
    if (is_on(part, "sata") || is_on(part, "usb")) {
        return hardware__choose_slot(view, part, is_on(part, "sata") ? &sata : &usb, err);
    }
    return json_object_get(part, "port") != NULL ? STATUS_OK : hardware__choose_port(view, part, false, err);
}

/* ---- the device ---- */

/* A full pool also shows as EDQUOT or EIO, so any failed write to a volume pauses the guest. The guest may handle the
 * faults of a host's disk itself. A supervisor that version 0.2 has started would kill a paused guest. */
static const char *choose_write_error_action(const struct part_owner *owner, const json_t *part)
{
    json_t *status = NULL;
    const bool is_old = machine__status(owner->host, owner->key, &status, ERROR_IGNORED) == STATUS_OK &&
                        json_object_get(status, "write_error") == NULL;
    json_decref(status);
    if (is_old || hardware__flag(part, "readonly")) {
        return "report";
    }
    return hardware__flag(part, "of_host") ? "enospc" : "stop";
}

/* Returns the properties that depend on the bus. */
static json_t *describe_connection(const json_t *part, const char *id, const char *scsi_id)
{
    const bool is_cd = hardware__flag(part, "cdrom");
    const json_int_t slot = hardware__number(part, "slot");
    if (is_on(part, "sata")) {
        return json_pack("{s:s, s:o}", "driver", is_cd ? "ide-cd" : "ide-hd", "bus",
                         json_sprintf("ide.%d", (int)hardware__number(part, "sata")));
    }
    if (is_on(part, "usb")) {
        return json_pack("{s:s, s:s+, s:i, s:i, s:s}", "driver", is_cd ? "scsi-cd" : "scsi-hd", "bus", id,
                         USB_SUFFIX ".0", "scsi-id", 0, "lun", 0, "device_id", scsi_id);
    }
    if (is_on(part, "virtio-scsi")) {
        return json_pack("{s:s, s:s, s:I, s:I, s:s}", "driver", is_cd ? "scsi-cd" : "scsi-hd", "bus", "scsi0.0",
                         "scsi-id", slot % HARDWARE_SCSI_TARGETS, "lun", slot / HARDWARE_SCSI_TARGETS, "device_id",
                         scsi_id);
    }
    return json_pack("{s:s, s:O*}", "driver", is_on(part, "nvme") ? "nvme" : "virtio-blk-pci", "num-queues",
                     json_object_get(part, "queues"));
}

static const char *own_id(const json_t *part, const char *option)
{
    return json_string_value(json_object_get(json_object_get(part, DRIVE_OWN_IDS), option));
}

/* Only SCSI and SATA drives have these properties. QEMU reads a negative number as one with the highest bit. */
static void add_product(json_t *device, const json_t *part, bool is_scsi)
{
    enum { HEXADECIMAL = 16 };
    const char *wwn = own_id(part, "wwn");
    json_object_update_new(device, json_pack("{s:s*, s:s*}", "vendor", is_scsi ? own_id(part, "io.vendor") : NULL,
                                             is_scsi ? "product" : "model", own_id(part, "io.product")));
    if (wwn != NULL) {
        json_object_set_new(device, "wwn", json_integer((json_int_t)strtoull(wwn, NULL, HEXADECIMAL)));
    }
}

static json_t *describe_device(const struct part_owner *owner, const json_t *part, const char *id)
{
    const bool is_scsi = is_on(part, "virtio-scsi") || is_on(part, "usb");
    const char *serial = own_id(part, "io.serial"), *scsi_id = own_id(part, "io.device_id");
    struct drive_ids ids;
    drive_ids__derive((enum drive_id_scheme)hardware__number(part, "ids"), part_text(part, "device"), is_scsi, &ids);
    if (serial == NULL) {
        serial = json_string_value(json_object_get(part, "serial")); /* of the agent's CD */
    }
    if (scsi_id == NULL) {
        scsi_id = serial != NULL ? serial : ids.scsi;
    }
    if (serial == NULL && (own_id(part, "io.device_id") == NULL || !is_on(part, "virtio-scsi"))) {
        serial = ids.serial;
    }
    json_t *device = describe_connection(part, id, scsi_id);
    json_t *sector = json_object_get(part, "sector");
    json_object_update_new(device, json_pack("{s:s, s:s*, s:O*, s:O*}", "drive", id, "serial", serial,
                                             "logical_block_size", sector, "physical_block_size", sector));
    if (is_scsi || is_on(part, "sata")) {
        add_product(device, part, is_scsi);
    }
    if (!is_on(part, "nvme")) { /* QEMU's NVMe controller reports every error to the guest. */
        json_object_set_new(device, "werror", json_string(choose_write_error_action(owner, part)));
    }
    return device;
}

/* Takes `value`. */
static int set_property(const struct part_owner *owner, const char *id, const char *suffix, const char *property,
                        json_t *value, struct error *err)
{
    return hardware__run(owner, "qom-set",
                         json_pack("{s:s++, s:s, s:o}", "path", "/machine/peripheral/", id, suffix, "property",
                                   property, "value", value),
                         err);
}

/* ---- SATA ---- */

static int measure_disk(const json_t *part, json_int_t *size, struct error *err)
{
    int fd = -1;
    if (drives__open(part, !hardware__flag(part, "readonly"), &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    *size = lseek(fd, 0, SEEK_END);
    const int status = *size >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to read the size of the disk");
    close(fd);
    return status;
}

/* Takes `value`. */
static void add_json_option(struct qemu_plan *plan, const char *option, json_t *value)
{
    char *text = json_dumps(value, JSON_COMPACT);
    qemu__add_option(plan, option, "%s", text);
    free(text);
    json_decref(value);
}

int drive_buses__plan(const struct part_owner *owner, const json_t *parts, size_t index, struct qemu_plan *plan,
                      struct error *err)
{
    enum { SECTOR_BYTES = 512 }; /* QEMU rounds a file up to these */
    const json_t *part = json_array_get(parts, index);
    char id[HARDWARE_ID_BYTES];
    json_int_t size = 0;
    if (parts__kind(part) != &drive_part || !is_on(part, "sata")) {
        return STATUS_OK;
    }
    if (measure_disk(part, &size, err) != STATUS_OK) {
        return error_prefix(err, "Failed to start device \"%s\"", part_text(part, "device"));
    }
    hardware__id(part, id);
    add_json_option(plan, "-blockdev",
                    json_pack("{s:s, s:s+, s:I, s:b, s:b}", "driver", "null-co", "node-name", id, EMPTY_SUFFIX, "size",
                              (size + SECTOR_BYTES - 1) / SECTOR_BYTES * SECTOR_BYTES, "read-zeroes", true, "read-only",
                              hardware__flag(part, "cdrom")));
    json_t *device = describe_device(owner, part, id);
    json_object_update_new(device, json_pack("{s:s, s:s+, s:i}", "id", id, "drive", id, EMPTY_SUFFIX, "bootindex",
                                             hardware__boot_index(parts, index)));
    add_json_option(plan, "-device", device);
    return STATUS_OK;
}

static int plug_sata(const struct part_owner *owner, const json_t *part, const char *id, struct error *err)
{
    if (!hardware__flag(part, "at_start")) {
        return hardware__refuse_change(owner, part, err);
    }
    if (set_property(owner, id, "", "drive", json_string(id), err) != STATUS_OK) {
        return (int)err->code;
    }
    return hardware__run(owner, "blockdev-del", json_pack("{s:s+}", "node-name", id, EMPTY_SUFFIX), err);
}

/* ---- USB ---- */

/* This takes the drive along, and needs no consent of the guest. */
static int remove_usb(const struct part_owner *owner, const char *id, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = hardware__run(owner, "device_del", json_pack("{s:s+}", "id", id, USB_SUFFIX), &why);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

/* The guest sees the USB device only when its drive is complete. */
static int plug_usb(const struct part_owner *owner, const json_t *part, const char *id, struct error *err)
{
    if (remove_usb(owner, id, err) != STATUS_OK) { /* of an interrupted attempt */
        return (int)err->code;
    }
    json_t *drive = describe_device(owner, part, id);
    json_t *device = json_pack("{s:s, s:s+, s:s, s:o, s:O}", "driver", "usb-bot", "id", id, USB_SUFFIX, "bus", "usb0.0",
                               "port", json_sprintf("%d", USB_LAST_PORT - (int)hardware__number(part, "usb")), "serial",
                               json_object_get(drive, "serial"));
    if (hardware__run(owner, "device_add", device, err) != STATUS_OK) {
        json_decref(drive);
        return (int)err->code;
    }
    if (hardware__add_device(owner, part, drive, err) != STATUS_OK) {
        return (int)err->code;
    }
    return set_property(owner, id, USB_SUFFIX, "attached", json_true(), err);
}

/* ---- all buses ---- */

int drive_buses__plug(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    hardware__id(part, id);
    if (is_on(part, "sata")) {
        return plug_sata(owner, part, id, err);
    }
    return is_on(part, "usb") ? plug_usb(owner, part, id, err)
                              : hardware__add_device(owner, part, describe_device(owner, part, id), err);
}

int drive_buses__unplug(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    hardware__id(part, id);
    if (is_on(part, "sata")) {
        return hardware__refuse_change(owner, part, err);
    }
    if (is_on(part, "usb") && remove_usb(owner, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return hardware__remove_device(owner, part, err);
}
