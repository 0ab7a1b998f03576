/* The sector size with which a guest sees a block device of the host. A partition table counts in sectors, so the guest
 * must see the size with which the table was written, and that need not be the device's. */
#ifndef COVEY_SERVER_AGENT_QEMU_DRIVE_SECTORS_H
#define COVEY_SERVER_AGENT_QEMU_DRIVE_SECTORS_H

#include <stdint.h>

enum { SECTOR_SMALL_BYTES = 512, SECTOR_LARGE_BYTES = 4096, SECTOR_HEAD_BYTES = 128 << 10 };

/* For a device with large sectors: whether the guest gets them. `head` has its first SECTOR_HEAD_BYTES, and `had_large`
 * says that the guest got them last time. Pure. */
bool drive_sectors__choose_large(const unsigned char *head, int64_t disk_bytes, bool had_large);
/* The same for a borrowed descriptor. False for a file, and for a device with small sectors. Blocks. */
bool drive_sectors__detect_large(int fd, bool had_large);

#endif
