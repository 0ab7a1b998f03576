/* Where QEMU may use io_uring for a disk. Any thread; reads /proc and /sys. */
#ifndef COVEY_SERVER_AGENT_QEMU_DRIVE_URING_H
#define COVEY_SERVER_AGENT_QEMU_DRIVE_URING_H

#include <stdint.h>
#include <sys/types.h>

/* `volume` is the directory of the volume that has the disk, or "" for a disk of the host. */
bool drive_uring__is_usable(int fd, const char *volume);

/* ---- its parts, for tests ---- */

/* `type` is statfs's f_type. */
bool drive_uring__suits_file_system(uint32_t type);
/* Whether a block device is a logical volume of LVM outside a thin pool. `root` is "" except in tests. */
bool drive_uring__is_thick_volume(const char *root, dev_t device);

#endif
