/* See proxmox_machine.h. */
#include "ovf.h"
#include "proto/core/url.h"
#include "proxmox_machine.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_identity.h"
#include <stdlib.h>
#include <string.h>

enum {
    FIRST_NIC_SLOT = 18, /* on the PCI bus; the NICs after net5 are behind a bridge */
    SLOTTED_NICS = 6,
    SERIAL_ID_LENGTH = 20, /* QEMU makes a SCSI drive's ID of so much of its serial number */
    FIXED_ID_VERSION = 10, /* from this machine version on, Proxmox VE overrides that */
};

static struct proxmox_setting *find(const struct proxmox_guest *guest, const char *key)
{
    return proxmox_config__find(&guest->config, key);
}

/* Returns the value or "", without counting the setting as carried over. */
static const char *peek(const struct proxmox_guest *guest, const char *key)
{
    const struct proxmox_setting *setting = find(guest, key);
    return setting != NULL ? setting->value : "";
}

/* Returns the number after `prefix` in the text, or 0. */
static long number_after(const char *text, const char *prefix)
{
    const char *found = strstr(text, prefix);
    return found != NULL ? strtol(found + strlen(prefix), NULL, 10) : 0;
}

bool proxmox_identity__is_windows(const struct proxmox_guest *guest)
{
    return str_prefix(peek(guest, "ostype"), "w");
}

bool proxmox_identity__is_q35(const struct proxmox_guest *guest)
{
    return strstr(peek(guest, "machine"), "q35") != NULL;
}

static void note_invalid(struct proxmox_guest *guest, const char *key, const char *option)
{
    proxmox_guest__note(guest, "%s.%s was not carried over, because its value is not valid", key, option);
}

/* ---- drives ---- */

/* QEMU numbers two drives for each IDE bus: first those of the chipset, and then the ports of the SATA controller. */
static int count_ata_drive(const struct proxmox_guest *guest, const char *key)
{
    enum { I440FX_DRIVES = 4, Q35_DRIVES = 12 };
    const bool is_q35 = proxmox_identity__is_q35(guest);
    const int ide = proxmox_config__index(key, "ide");
    if (ide < 0) {
        return (is_q35 ? Q35_DRIVES : I440FX_DRIVES) + 2 * proxmox_config__index(key, "sata") + 1;
    }
    return is_q35 ? 2 * (ide / 2 + 2 * (ide % 2)) + 1 : ide + 1; /* a bus of the q35 has only one drive */
}

/* Returns the decoded value of an option, cut as QEMU cuts it. Returns NULL if it is missing or not valid. */
static const char *read_id(struct proxmox_guest *guest, const char *key, const char *option, size_t length_max,
                           bool (*is_valid)(const char *))
{
    const char *text = proxmox_setting__option(find(guest, key), option);
    if (str_empty(text)) {
        return NULL;
    }
    const char *decoded = url_decode(&guest->arena, text, strlen(text));
    const char *value = arena_strndup(&guest->arena, decoded, strnlen(decoded, length_max));
    if (!is_valid(value)) {
        note_invalid(guest, key, option);
        return NULL;
    }
    return value;
}

/* A machine without a version of its own has the latest one of its host, which the backup does not name. */
static const char *choose_scsi_id(struct proxmox_guest *guest, const char *key, const char *serial)
{
    const char *machine = peek(guest, "machine"), *id = arena_printf(&guest->arena, "drive-%s", key);
    const long version = number_after(machine, proxmox_identity__is_q35(guest) ? "q35-" : "i440fx-");
    if (serial == NULL || version >= FIXED_ID_VERSION) {
        return id;
    }
    const char *former = arena_strndup(&guest->arena, serial, strnlen(serial, SERIAL_ID_LENGTH));
    if (version > 0) {
        return former;
    }
    if (number_after(peek(guest, "meta"), "creation-qemu=") < FIXED_ID_VERSION) {
        proxmox_guest__warn(guest,
                            "The disk %s has the ID %s, as in Proxmox VE 9; if it comes from an earlier version, set "
                            "its option io.device_id to \"%s\", or its name in /dev/disk/by-id changes",
                            key, id, former);
    }
    return id;
}

static void set_option(json_t *options, const char *name, const char *value)
{
    if (!str_empty(value)) {
        json_object_set_new(options, name, json_string(value));
    }
}

void proxmox_identity__add_drive_ids(struct proxmox_guest *guest, const char *key, const char *bus, json_t *options)
{
    enum { WWN_LENGTH_MAX = 32 };
    const bool was_scsi = str_prefix(key, "scsi"), was_ata = str_prefix(key, "ide") || str_prefix(key, "sata");
    const char *serial = read_id(guest, key, "serial", DRIVE_SERIAL_BYTES_MAX, drive_serial_valid);
    if (was_ata && serial == NULL) {
        serial = arena_printf(&guest->arena, "QM%05d", count_ata_drive(guest, key));
    }
    set_option(options, "io.serial", serial);
    if (was_ata || was_scsi) {
        set_option(options, "wwn", read_id(guest, key, "wwn", WWN_LENGTH_MAX, drive_wwn_valid));
        set_option(options, "io.product",
                   read_id(guest, key, was_ata ? "model" : "product", DRIVE_PRODUCT_BYTES_MAX, drive_product_valid));
    }
    if (was_scsi) { /* On SATA, they take effect when the user moves the disk to virtio-scsi. */
        set_option(options, "io.vendor", read_id(guest, key, "vendor", DRIVE_VENDOR_BYTES_MAX, drive_vendor_valid));
        set_option(options, "io.device_id", choose_scsi_id(guest, key, serial));
    }
    if (was_scsi && str_eq(bus, "sata") && !proxmox_identity__is_windows(guest)) {
        proxmox_guest__warn(guest,
                            "The disk %s is on SATA instead of SCSI, so it has another name in /dev/disk/by-id; with "
                            "io.bus=virtio-scsi it keeps its name, but needs the guest's driver for that",
                            key);
    }
}

/* ---- SMBIOS ---- */

/* Returns NULL if the text is not valid. */
static const char *decode_field(struct proxmox_guest *guest, const char *text, bool is_encoded)
{
    size_t length = 0;
    if (is_encoded) {
        char *decoded = (char *)base64_decode(text, &length);
        text = decoded != NULL && utf8_valid(decoded, length) ? arena_strndup(&guest->arena, decoded, length) : NULL;
        free(decoded);
    }
    return text != NULL && machine_smbios_text_valid(text) ? text : NULL;
}

void proxmox_identity__read_smbios(struct proxmox_guest *guest)
{
    struct proxmox_setting *setting = find(guest, "smbios1");
    const bool is_encoded = proxmox_guest__is_on(proxmox_setting__option(setting, "base64"));
    const char *uuid = proxmox_setting__option(setting, "uuid"), *fields = MACHINE_SMBIOS_FIELDS;
    if (uuid_valid(uuid)) {
        proxmox_guest__set(guest, MACHINE_SMBIOS_UUID_KEY, "%s", uuid);
    } else if (uuid != NULL) {
        note_invalid(guest, "smbios1", "uuid");
    }
    for (char field[WORD_BYTES_MAX]; words_next(&fields, field);) {
        const char *text = proxmox_setting__option(setting, field);
        const char *value = text != NULL ? decode_field(guest, text, is_encoded) : "";
        if (value == NULL) {
            note_invalid(guest, "smbios1", field);
        } else if (*value != '\0') {
            proxmox_guest__set(guest, arena_printf(&guest->arena, MACHINE_SMBIOS_PREFIX "%s", field), "%s", value);
        }
    }
}

/* ---- cloud-init and the network ---- */

/* Its volume is "vm-ID-cloudinit", perhaps with an extension. */
bool proxmox_identity__is_cloud_init_drive(const struct proxmox_setting *setting)
{
    const bool is_drive =
        str_prefix(setting->key, "ide") || str_prefix(setting->key, "sata") || str_prefix(setting->key, "scsi");
    const char *found = strstr(setting->value, "cloudinit");
    return is_drive && found != NULL && strstr(setting->value, ":iso/") == NULL &&
           strchr(",.", found[strlen("cloudinit")]) != NULL;
}

static const struct proxmox_setting *find_cloud_init_drive(const struct proxmox_guest *guest)
{
    for (size_t i = 0; i < guest->config.count; i++) {
        if (proxmox_identity__is_cloud_init_drive(&guest->config.settings[i])) {
            return &guest->config.settings[i];
        }
    }
    return NULL;
}

/* A template does not boot, so cloud-init has not written the settings into its files. */
static bool is_set_up(const struct proxmox_guest *guest)
{
    return find_cloud_init_drive(guest) != NULL && !proxmox_guest__is_on(peek(guest, "template"));
}

/* The other values are "dhcp" and "auto". */
static void read_address(struct proxmox_guest *guest, const char *value, const char *field, json_t *nic)
{
    if (value != NULL && strchr(value, '/') != NULL) {
        json_object_set_new(nic, field, json_string(ovf__printable(value, &guest->arena)));
    }
}

void proxmox_identity__read_nic(struct proxmox_guest *guest, int index, json_t *nic)
{
    struct proxmox_setting *addresses = find(guest, arena_printf(&guest->arena, "ipconfig%d", index));
    const bool is_first = json_array_size(json_object_get(guest->machine, "nics")) == 1;
    if (is_first && index < SLOTTED_NICS && str_eq(peek(guest, "ostype"), "l26")) {
        json_object_set_new(
            guest->machine, "first_interface",
            json_sprintf("%s%d", proxmox_identity__is_q35(guest) ? "enp6s" : "ens", FIRST_NIC_SLOT + index));
    }
    /* Only the format NoCloud names a NIC by its MAC address, and a snippet replaces it. */
    const bool is_generated =
        addresses != NULL && is_set_up(guest) && strstr(peek(guest, "cicustom"), "network=") == NULL;
    const bool has_address = is_generated && !proxmox_identity__is_windows(guest) &&
                             (str_empty(peek(guest, "citype")) || str_eq(peek(guest, "citype"), "nocloud"));
    if (is_first || !has_address) {
        json_object_set_new(guest->machine, "finds_nics_by_address", json_boolean(has_address));
    }
    if (is_generated) {
        read_address(guest, proxmox_setting__option(addresses, "ip"), "ipv4", nic);
        read_address(guest, proxmox_setting__option(addresses, "ip6"), "ipv6", nic);
        proxmox_setting__value(addresses);
    }
}

/* The drive cannot be rebuilt: its instance ID is a hash of data that the backup has only in part. */
void proxmox_identity__read_cloud_init(struct proxmox_guest *guest)
{
    const struct proxmox_setting *drive = find_cloud_init_drive(guest);
    const char *written = "cipassword citype ciupgrade ciuser nameserver searchdomain sshkeys";
    if (drive == NULL) {
        return;
    }
    if (!is_set_up(guest)) {
        proxmox_guest__warn(guest,
                            "The cloud-init drive %s is not in the backup, so nothing sets this template up; set its "
                            "cloud-init.* keys, and add a disk with source=cloud-init:config",
                            drive->key);
        return;
    }
    proxmox_guest__note(guest,
                        "The cloud-init drive %s is not in the backup; a guest that has booted before has its settings "
                        "already, and a new drive would make cloud-init replace them and the SSH keys of the host",
                        drive->key);
    for (char key[WORD_BYTES_MAX]; words_next(&written, key);) {
        proxmox_guest__get(guest, key);
    }
}
