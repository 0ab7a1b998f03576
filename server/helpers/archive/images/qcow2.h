/* The disks of machine images, which have the format qcow2. */
#ifndef COVEY_HELPERS_ARCHIVE_QCOW2_H
#define COVEY_HELPERS_ARCHIVE_QCOW2_H

#include "proto/core/core.h"

#define IMAGE_DISK "rootfs.img" /* the name of the disk in a unified image */

#define DISK_BYTES_MAX (INT64_C(64) << 40)

enum { QCOW2_HEADER_BYTES = 104 };

/* Whether a file that begins with these bytes claims to have this format. */
bool qcow2__has_magic(const uint8_t *header, size_t length);
/* Returns why a disk with this header is refused, as in "is encrypted", or NULL. */
const char *qcow2__find_problem(const uint8_t *header, size_t length);
/* Returns the size that the guest sees. Refuses a disk that is encrypted or refers to other files. Pure. */
int qcow2__read_header(const uint8_t *header, size_t length, int64_t *disk_bytes, struct error *err);
/* The same for an open file. */
int qcow2__inspect(int file, int64_t *disk_bytes, struct error *err);

#endif
