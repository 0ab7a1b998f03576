/* Most disks arrive without UEFI variables. Firmware without a boot entry starts only \EFI\BOOT\BOOTX64.EFI, which
 * Debian and others do not install. Untrusted input: call this in a confined child. */
#ifndef COVEY_HELPERS_ARCHIVE_BOOT_ENTRY_H
#define COVEY_HELPERS_ARCHIVE_BOOT_ENTRY_H

#include "file_range.h"

/* Fills the empty `store` with a boot entry for the loader on a raw disk. It stays empty if the disk needs no entry, or
 * has no loader. The machine's first start converts the store for its firmware. */
void boot_entry__create(const struct file_range *disk, struct buf *store);

#endif
