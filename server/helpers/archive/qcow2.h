/* The disks of machine images, which have the format qcow2. */
#ifndef COVEY_HELPERS_ARCHIVE_QCOW2_H
#define COVEY_HELPERS_ARCHIVE_QCOW2_H

#include "proto/core/core.h"

#define IMAGE_DISK "rootfs.img" /* the name of the disk in a unified image */

enum { QCOW2_HEADER_BYTES = 104 };

/* Whether a file that begins with these bytes claims to have this format. */
bool qcow2__has_magic(const uint8_t *header, size_t length);
/* Returns the size that the guest sees. Refuses a disk that is encrypted or refers to other files. Pure. */
int qcow2__read_header(const uint8_t *header, size_t length, int64_t *disk_bytes, struct error *err);
/* The same for an open file. */
int qcow2__inspect(int file, int64_t *disk_bytes, struct error *err);

/* These two run qemu-img in a sandbox, and block. Both files must have a name, and only root may have access to the
 * directory of the second. That file is empty at first, and gets mode 0600. */

/* Converts an untrusted, world-readable disk to a sparse raw one. */
int qcow2__to_raw(int qcow2, int raw, struct error *err);
int qcow2__from_raw(int raw, int qcow2, struct error *err);

/* Fails if the file system of `file` is nearly full. */
int qcow2__check_space(int file, struct error *err);

#endif
