/* Reads a VMA file, the backup of a machine of Proxmox VE (vma_spec.txt in Proxmox's pve-qemu). The file may be
 * compressed, and is read as a stream. Untrusted input: call these in a confined child. Blocks on the disk. */
#ifndef COVEY_HELPERS_ARCHIVE_VMA_H
#define COVEY_HELPERS_ARCHIVE_VMA_H

#include "file_range.h"
#include "proxmox_config.h"

enum { VMA_DEVICES = 256, VMA_UUID_BYTES = 16 };

struct vma_device {
    const char *name; /* unique, printable ASCII; NULL if no device has this ID */
    int64_t bytes;
};

struct vma_header {
    uint8_t uuid[VMA_UUID_BYTES];
    struct vma_device devices[VMA_DEVICES]; /* by their IDs, which begin at 1 */
    const char *config;                     /* qemu-server.conf, or NULL */
    enum proxmox_firewall firewall;
};

/* Reads only the beginning of the file. The texts in *out belong to the arena. */
int vma__read_header(const struct file_range *file, struct arena *arena, struct vma_header *out, struct error *err);

struct vma_target {
    const char *name;       /* of the device */
    struct file_range disk; /* has no data yet, and stays sparse; its length is at least the device's size */
};
/* Writes these devices in one pass. Fails if the file lacks a part of one of them, and if any checksum is wrong. */
int vma__extract(const struct file_range *file, const struct vma_target *targets, size_t count, struct error *err);
/* The same, but stops as soon as the devices are complete, so the rest of the file may be damaged. */
int vma__preview(const struct file_range *file, const struct vma_target *targets, size_t count, struct error *err);

#endif
