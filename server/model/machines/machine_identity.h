/* The settings by which a guest recognizes its machine and its drives. Pure. */
#ifndef COVEY_SERVER_MODEL_MACHINE_IDENTITY_H
#define COVEY_SERVER_MODEL_MACHINE_IDENTITY_H

/* With "generic", the board has neither the name nor the serial ports of LXD. */
#define MACHINE_PLATFORM_KEY "hardware.platform"

/* The UUID that the guest sees instead of volatile.uuid. Like a MAC address, it does not pass to a copy. */
#define MACHINE_SMBIOS_UUID_KEY "volatile.smbios_uuid"
/* The other fields of SMBIOS's system information, as QEMU and Proxmox VE name them. Each has a key with the prefix. */
#define MACHINE_SMBIOS_PREFIX "hardware.smbios."
#define MACHINE_SMBIOS_FIELDS "family manufacturer product serial sku version"

/* The options of a disk that replace the IDs which are derived from its name. */
#define DRIVE_ID_OPTIONS "io.device_id io.product io.serial io.vendor wwn"

enum {
    MACHINE_SMBIOS_BYTES_MAX = 512,
    DRIVE_SERIAL_BYTES_MAX = 36, /* QEMU's limit for a SCSI drive */
    DRIVE_DEVICE_ID_BYTES_MAX = 247,
    DRIVE_PRODUCT_BYTES_MAX = 40,
    DRIVE_VENDOR_BYTES_MAX = 8,
};

bool machine_smbios_text_valid(const char *text);
bool drive_serial_valid(const char *text);
bool drive_device_id_valid(const char *text);
bool drive_product_valid(const char *text);
bool drive_vendor_valid(const char *text);
bool drive_wwn_valid(const char *text); /* 16 hexadecimal digits, optionally after "0x" */

#endif
