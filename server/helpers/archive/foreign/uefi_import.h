/* The UEFI variables of a machine from another hypervisor. Untrusted input: call these in a confined child. */
#ifndef COVEY_HELPERS_ARCHIVE_UEFI_IMPORT_H
#define COVEY_HELPERS_ARCHIVE_UEFI_IMPORT_H

#include "file_range.h"

/* Whether the firmware has enforced Secure Boot with this store. Pure. */
bool uefi_import__enforces(const struct buf *former);
/* Fills the empty `store` with the variables of `former`, which may be empty, and with a boot entry for the raw disk if
 * those have none (boot_entry.h). It stays empty if there are neither. The machine's first start converts the store for
 * its firmware. */
void uefi_import__create(const struct buf *former, const struct file_range *disk, struct buf *store);

#endif
