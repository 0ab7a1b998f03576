/* The UEFI variables and the TPM's state of an imported machine, on their way from a confined child into its volume. */
#ifndef COVEY_HELPERS_ARCHIVE_FIRMWARE_FILES_H
#define COVEY_HELPERS_ARCHIVE_FIRMWARE_FILES_H

#include "vma_firmware.h"
#include <jansson.h>

/* In the child: adds the files to its answer. `former` is empty unless the machine comes from Proxmox VE. `disk` is the
 * raw root disk. */
void firmware_files__describe(const struct vma_firmware *former, const struct file_range *disk, json_t *answer);
/* Creates them in the directory `rootfs` of an unfinished volume, for its owner. The caller syncs that directory. */
int firmware_files__write(const json_t *answer, int directory, struct error *err);

#endif
