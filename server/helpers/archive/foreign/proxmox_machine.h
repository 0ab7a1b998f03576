/* The parts of proxmox_machine__describe() (proxmox_guest.h) that concern what the guest recognizes of its machine. */
#ifndef COVEY_HELPERS_ARCHIVE_PROXMOX_MACHINE_H
#define COVEY_HELPERS_ARCHIVE_PROXMOX_MACHINE_H

#include "proxmox_guest.h"

/* ---- proxmox_firmware.c: the kind of firmware, its variables and the TPM. Blocks on the disk. ---- */

int proxmox_firmware__read(struct proxmox_guest *guest, struct error *err);

/* ---- proxmox_identity.c. Pure. ---- */

bool proxmox_identity__is_windows(const struct proxmox_guest *guest);
bool proxmox_identity__is_q35(const struct proxmox_guest *guest);
/* Adds the options with a disk's IDs. `key` is such as "scsi1", and `bus` its value of io.bus. */
void proxmox_identity__add_drive_ids(struct proxmox_guest *guest, const char *key, const char *bus, json_t *options);
void proxmox_identity__read_smbios(struct proxmox_guest *guest);
/* Reads how the guest has configured the NIC "netINDEX". `nic` is its covey.internal.v1.ForeignNic. */
void proxmox_identity__read_nic(struct proxmox_guest *guest, int index, json_t *nic);
/* Whether a setting is the drive from which cloud-init has read its data. */
bool proxmox_identity__is_cloud_init_drive(const struct proxmox_setting *setting);
void proxmox_identity__read_cloud_init(struct proxmox_guest *guest);

#endif
