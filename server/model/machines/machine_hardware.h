/* The keys and limits that shape a virtual machine's hardware. See docs/design/machines.md. */
#ifndef COVEY_SERVER_MODEL_MACHINE_HARDWARE_H
#define COVEY_SERVER_MODEL_MACHINE_HARDWARE_H

/* A machine keeps the revision of the board with which it has booted, until it stops without saving its state.
 *   0   version 0.2
 *   1   a generation ID, a port for qemu-guest-agent, a disk queue for each CPU, the choice of drive IDs and sector
 *       sizes, and LXD's names in raw.qemu and raw.qemu.conf */
enum { MACHINE_REVISION = 1 };
/* Only in the specification of a start: the last revision that all members can build. Absent means 0. */
#define MACHINE_COMMON_REVISION_KEY "volatile.vm.common.revision"

/* A start chooses a new UUID if this key is missing. Remove it whenever the machine's data is copied or goes back in
 * time. */
#define MACHINE_GENERATION_KEY "volatile.uuid.generation"

/* How the IDs of drives are derived from the names of their devices. Layouts store a scheme's position in the list. */
#define MACHINE_DRIVE_IDS_KEY "volatile.drive_ids"
#define MACHINE_DRIVE_ID_SCHEMES "hashed whole lxd lxd-short incus incus-short"

enum { MACHINE_SATA_DRIVES_MAX = 6, MACHINE_USB_DRIVES_MAX = 6 };

#endif
