/* See vma_firmware.h. */
#include "vma_firmware.h"

#include "server/model/machines/uefi_store.h"
#include <errno.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define VARIABLES_PREFIX "drive-efidisk"
#define TPM_PREFIX "drive-tpmstate" /* Proxmox VE calls it "drive-tpmstate0-backup" */

enum {
    DEVICE_BYTES_MAX = 16 << 20, /* Proxmox VE gives each at most 4 MiB */
    STORE_BYTES_MAX = 256 << 10, /* the largest of the firmware for x86 */
};

bool vma_firmware__has_device(const char *name)
{
    return str_prefix(name, VARIABLES_PREFIX) || str_prefix(name, TPM_PREFIX);
}

static const struct vma_device *find_device(const struct vma_header *header, const char *prefix)
{
    for (size_t id = 1; id < VMA_DEVICES; id++) {
        if (header->devices[id].name != NULL && str_prefix(header->devices[id].name, prefix)) {
            return &header->devices[id];
        }
    }
    return NULL;
}

struct extraction {
    struct vma_header header;
    struct vma_target *targets;
    size_t count;
    struct file_range variables, tpm; /* in memory; empty for a device that is missing or too large */
};

static int add_target(struct extraction *in, const char *prefix, struct file_range *out, struct error *err)
{
    const struct vma_device *device = find_device(&in->header, prefix);
    if (device == NULL || device->bytes > DEVICE_BYTES_MAX) {
        return STATUS_OK;
    }
    *out = (struct file_range){memfd_create("firmware", MFD_CLOEXEC), 0, device->bytes};
    if (out->fd < 0 || ftruncate(out->fd, out->length) < 0) {
        return error_errno(err, errno, "Failed to create a buffer for the firmware's state");
    }
    in->targets[in->count++] = (struct vma_target){device->name, *out};
    return STATUS_OK;
}

static int read_range(const struct file_range *range, struct buf *out, struct error *err)
{
    const size_t bytes = (size_t)range->length;
    return bytes == 0 || file_range__read(range, 0, buf_grow(out, bytes), bytes)
               ? STATUS_OK
               : error_set(err, STATUS_INTERNAL, "Failed to read the firmware's state");
}

static int read_results(const struct extraction *in, struct vma_firmware *out, struct error *err)
{
    struct buf tpm = {0};
    if (read_range(&in->variables, &out->variables, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (uefi_store_end(&out->variables) == 0 || uefi_store_end(&out->variables) > STORE_BYTES_MAX) {
        buf_free(&out->variables);
    }
    const int status = read_range(&in->tpm, &tpm, err);
    if (status == STATUS_OK && find_device(&in->header, TPM_PREFIX) != NULL) {
        out->tpm = tpm.len > 0 ? tpm_import__read(&tpm, &out->tpm_state) : TPM_UNREADABLE;
    }
    buf_free(&tpm);
    return status;
}

static int extract(const struct file_range *file, struct extraction *in, struct arena *arena, struct error *err)
{
    const bool has_disks = in->count > 0;
    if (vma__read_header(file, arena, &in->header, err) != STATUS_OK ||
        add_target(in, VARIABLES_PREFIX, &in->variables, err) != STATUS_OK ||
        add_target(in, TPM_PREFIX, &in->tpm, err) != STATUS_OK) {
        return (int)err->code;
    }
    return has_disks ? vma__extract(file, in->targets, in->count, err)
                     : vma__preview(file, in->targets, in->count, err);
}

int vma_firmware__read(const struct file_range *file, const struct vma_target *disks, size_t count,
                       struct vma_firmware *out, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    struct extraction in = {.targets = arena_alloc(&arena, (count + 2) * sizeof *disks),
                            .count = count,
                            .variables = {.fd = -1},
                            .tpm = {.fd = -1}};
    for (size_t i = 0; i < count; i++) {
        in.targets[i] = disks[i];
    }
    *out = (struct vma_firmware){0};
    int status = extract(file, &in, &arena, err);
    if (status == STATUS_OK) {
        status = read_results(&in, out, err);
    }
    if (in.variables.fd >= 0) {
        close(in.variables.fd);
    }
    if (in.tpm.fd >= 0) {
        close(in.tpm.fd);
    }
    arena_clear(&arena);
    return status;
}

void vma_firmware__free(struct vma_firmware *firmware)
{
    buf_free(&firmware->variables);
    buf_free(&firmware->tpm_state);
}
