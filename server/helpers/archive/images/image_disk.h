/* The disk of a machine while its image is unpacked or published. `scratch` is the path of a temporary file for the
 * disk in the format qcow2; the daemon removes it. Blocks on the disk. */
#ifndef COVEY_HELPERS_ARCHIVE_IMAGE_DISK_H
#define COVEY_HELPERS_ARCHIVE_IMAGE_DISK_H

#include "server/helpers/common/confine.h"
#include <archive.h>

/* The caller closes *fd. */
int image_disk__create_scratch(const char *scratch, int *fd, struct error *err);
/* Writes the data of the archive's current entry to an empty file, keeping holes. */
int image_disk__extract(struct archive *archive, int64_t bytes, int file, struct error *err);
/* Creates the raw disk of a volume from the image's. `rootfs` describes the volume's directory of that name.
 * `bytes_max` is the size of the machine's root disk, or 0. */
int image_disk__unpack(int qcow2, const struct confined *rootfs, int64_t bytes_max, struct error *err);

/* Opens the raw disk of a volume for reading. The caller closes *fd. */
int image_disk__open_raw(int volume, int *fd, struct error *err);
/* Converts the disk of a volume. The caller closes *qcow2. */
int image_disk__convert(int volume, const char *scratch, int *qcow2, struct error *err);
/* Adds the result to a unified image. */
int image_disk__pack(struct archive *archive, int qcow2, struct error *err);

#endif
