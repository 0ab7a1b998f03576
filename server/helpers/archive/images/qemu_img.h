/* Converts disks with qemu-img, in a sandbox. Both files must have a name, and only root may have access to the
 * directory of the output, which gets mode 0600. Blocks. */
#ifndef COVEY_HELPERS_ARCHIVE_QEMU_IMG_H
#define COVEY_HELPERS_ARCHIVE_QEMU_IMG_H

#include "server/helpers/archive/foreign/disk_formats.h"

/* The input of these two is untrusted and world-readable. */

/* Converts the first `bytes` of the disk into `raw`, which has no data yet and stays sparse. */
int qemu_img__to_raw(const struct disk_file *disk, int64_t bytes, int raw, struct error *err);
int qemu_img__to_qcow2(const struct disk_file *disk, int qcow2, struct error *err);

/* Converts the raw disk of a volume, as its owner. */
int qemu_img__from_volume(int raw, int qcow2, struct error *err);

/* Fails if the file system of `file` is nearly full. */
int qemu_img__check_space(int file, struct error *err);

#endif
