/* Reads an OVA: a tar archive with an OVF descriptor, its disks, and perhaps a manifest of their checksums. Untrusted
 * input: call these in a confined child. Blocks on the disk. */
#ifndef COVEY_HELPERS_ARCHIVE_OVA_H
#define COVEY_HELPERS_ARCHIVE_OVA_H

#include "disk_formats.h"
#include "ovf.h"

struct ova {
    struct ovf_machine machine;
    struct disk_file disks[OVF_DRIVES_MAX]; /* of the machine's drives; the range of a blank one is empty */
};

/* Whether a tar archive, which may be compressed, has a descriptor. Writes nothing. */
bool ova__detect(const struct file_range *file);
/* Whether this entry of an archive is a descriptor. */
bool ova__is_descriptor(const char *path);
/* `file` is not compressed. Verifies the manifest, and checks the disks. */
int ova__read(const struct file_range *file, struct arena *arena, struct ova *out, struct error *err);

#endif
