/* The UEFI variables and the TPM's state in a VMA file, where they are small disks. Untrusted input: call these in a
 * confined child. Blocks on the disk. */
#ifndef COVEY_HELPERS_ARCHIVE_VMA_FIRMWARE_H
#define COVEY_HELPERS_ARCHIVE_VMA_FIRMWARE_H

#include "tpm_import.h"
#include "vma.h"

struct vma_firmware {
    struct buf variables; /* empty unless the file has a valid store */
    enum tpm_verdict tpm;
    struct buf tpm_state;
};

bool vma_firmware__has_device(const char *name);
/* Reads the file as far as necessary. With `disks`, reads all of it, and also extracts those as vma__extract() does.
 * Call vma_firmware__free() after a failure too. */
int vma_firmware__read(const struct file_range *file, const struct vma_target *disks, size_t count,
                       struct vma_firmware *out, struct error *err);
void vma_firmware__free(struct vma_firmware *firmware);

#endif
