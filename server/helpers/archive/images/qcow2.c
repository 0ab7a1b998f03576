/* See qcow2.h. */
#include "qcow2.h"

#include "server/helpers/archive/foreign/file_range.h"
#include <errno.h>
#include <string.h>
#include <unistd.h>

enum { /* offsets in the header, whose numbers are big-endian */
       AT_VERSION = 4,
       AT_BACKING_FILE = 8,
       AT_SIZE = 24,
       AT_ENCRYPTION = 32,
       AT_INCOMPATIBLE_FEATURES = 72, /* from version 3 on */
};
enum {
    FEATURE_CORRUPT = 1 << 1,
    FEATURE_DATA_FILE = 1 << 2,
    SECTOR_BYTES = 512,
};

bool qcow2__has_magic(const uint8_t *header, size_t length)
{
    return length >= AT_VERSION && memcmp(header, "QFI\xfb", AT_VERSION) == 0;
}

const char *qcow2__find_problem(const uint8_t *header, size_t length)
{
    if (!qcow2__has_magic(header, length)) {
        return "is not in the format qcow2";
    }
    if (length < QCOW2_HEADER_BYTES) {
        return "is truncated";
    }
    const uint64_t version = number__big(header + AT_VERSION, sizeof(uint32_t));
    if (version != 2 && version != 3) {
        return "has an unknown version of the format qcow2";
    }
    const uint64_t features = version == 3 ? number__big(header + AT_INCOMPATIBLE_FEATURES, sizeof(uint64_t)) : 0;
    if (number__big(header + AT_BACKING_FILE, sizeof(uint64_t)) != 0) {
        return "has a backing file, but must be self-contained";
    }
    if ((features & FEATURE_DATA_FILE) != 0) {
        return "has an external data file, but must be self-contained";
    }
    if ((features & FEATURE_CORRUPT) != 0) {
        return "is marked as corrupt";
    }
    return number__big(header + AT_ENCRYPTION, sizeof(uint32_t)) != 0 ? "is encrypted" : NULL;
}

int qcow2__read_header(const uint8_t *header, size_t length, int64_t *disk_bytes, struct error *err)
{
    const char *problem = qcow2__find_problem(header, length);
    if (problem != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image's disk %s", problem);
    }
    const uint64_t size = number__big(header + AT_SIZE, sizeof(uint64_t));
    if (size < SECTOR_BYTES || size > DISK_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image's disk must have between %d bytes and %d TiB",
                         SECTOR_BYTES, (int)(DISK_BYTES_MAX >> 40));
    }
    *disk_bytes = (int64_t)((size + SECTOR_BYTES - 1) / SECTOR_BYTES * SECTOR_BYTES);
    return STATUS_OK;
}

int qcow2__inspect(int file, int64_t *disk_bytes, struct error *err)
{
    uint8_t header[QCOW2_HEADER_BYTES];
    const ssize_t length = pread(file, header, sizeof header, 0);
    if (length < 0) {
        return error_errno(err, errno, "Failed to read the image's disk");
    }
    return qcow2__read_header(header, (size_t)length, disk_bytes, err);
}
