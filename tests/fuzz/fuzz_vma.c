/* The backup of a machine of Proxmox VE: its header, its configuration and its disks. The target corrects the checksums
 * of a copy, so that mutations reach the code behind them. */
#include "fuzz.h"
#include "server/helpers/archive/foreign/firmware_files.h"
#include "server/helpers/archive/foreign/proxmox_guest.h"
#include <openssl/evp.h>
#include <sys/mman.h>
#include <unistd.h>

enum { MD5_BYTES = 16, SECTOR_BYTES = 512, DISKS_MAX = 4, DISK_BYTES_MAX = 1 << 30 };

static void seal(uint8_t *header, size_t bytes, size_t checksum_at)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    memset(header + checksum_at, 0, MD5_BYTES);
    must(EVP_Digest(header, bytes, digest, NULL, EVP_md5(), NULL) == 1);
    memcpy(header + checksum_at, digest, MD5_BYTES);
}

static void correct_checksums(uint8_t *data, size_t len)
{
    enum { CHECKSUM_AT = 32, SIZE_AT = 56, EXTENT_CHECKSUM_AT = 24 };
    const size_t header_bytes = len >= SECTOR_BYTES ? number__big(data + SIZE_AT, sizeof(uint32_t)) : 0;
    if (header_bytes < SECTOR_BYTES || header_bytes > len) {
        return;
    }
    seal(data, header_bytes, CHECKSUM_AT);
    for (size_t at = header_bytes; at + SECTOR_BYTES <= len; at += SECTOR_BYTES) {
        if (memcmp(data + at, "VMAE", strlen("VMAE")) == 0) {
            seal(data + at, SECTOR_BYTES, EXTENT_CHECKSUM_AT);
        }
    }
}

/* No disk grows beyond the size that the description has stated. */
static void extract_disks(const struct file_range *file, const json_t *drives)
{
    struct vma_target targets[DISKS_MAX];
    struct error err = ERROR_INIT;
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(drives) && count < DISKS_MAX; i++) {
        const char *name = NULL;
        json_int_t bytes = 0;
        must(json_unpack(json_array_get(drives, i), "{s:{s:s, s:I}}", "disk", "part", &name, "bytes", &bytes) == 0);
        must(bytes > 0 && bytes % SECTOR_BYTES == 0);
        if (bytes <= DISK_BYTES_MAX) {
            targets[count++] = (struct vma_target){name, {memfd_create("disk", MFD_CLOEXEC), 0, bytes}};
        }
    }
    struct vma_firmware firmware;
    if (vma_firmware__read(file, targets, count, &firmware, &err) != STATUS_OK) {
        must_tell(err);
    } else if (count > 0) {
        json_t *files = json_object();
        firmware_files__describe(&firmware, &targets[0].disk, files);
        json_decref(files);
    }
    vma_firmware__free(&firmware);
    for (size_t i = 0; i < count; i++) {
        must(lseek(targets[i].disk.fd, 0, SEEK_END) <= targets[i].disk.length);
        close(targets[i].disk.fd);
    }
}

static void read_backup(const uint8_t *data, size_t len)
{
    const struct file_range file = {memfd_create("upload", MFD_CLOEXEC), 0, (int64_t)len};
    struct error err = ERROR_INIT;
    json_t *out = json_object();
    must(file.fd >= 0 && pwrite(file.fd, data, len, 0) == (ssize_t)len);
    if (proxmox_machine__describe(&file, out, &err) != STATUS_OK) {
        must_tell(err);
    } else {
        const json_t *drives = json_object_get(json_object_get(out, "machine"), "drives");
        must(json_array_size(drives) > 0);
        extract_disks(&file, drives);
    }
    json_decref(out);
    close(file.fd);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    uint8_t *copy = xmalloc(len + 1);
    memcpy(copy, data, len);
    correct_checksums(copy, len);
    read_backup(data, len);
    read_backup(copy, len);
    free(copy);
    return 0;
}
