/* See disk_formats.h. Each check returns why the disk is refused, or NULL, and follows the tables only to see that all
 * data lies within the file. qemu-img validates the rest. */
#include "disk_formats.h"

#include "partitions.h"
#include "server/helpers/archive/images/qcow2.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define TRUNCATED "is truncated"
#define DAMAGED "is damaged"
#define HAS_PARENT                                                                                                     \
    "refers to a parent disk, but must be self-contained; delete the machine's snapshots first, or export it as an "   \
    "OVA"

enum { U16 = 2, U32 = 4, U64 = 8, MIB = 1 << 20 };

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t count_units(uint64_t bytes, uint64_t unit)
{
    return bytes / unit + (bytes % unit != 0);
}

/* Reads tables of one kind. Together they must fit into the file, which limits the work. */
struct table {
    const struct file_range *range;
    uint64_t total;
    struct buf data;
};

static bool read_table(struct table *table, uint64_t at, uint64_t bytes)
{
    enum { TABLE_BYTES_MAX = 512 << 20 };
    table->total += bytes;
    table->data.len = 0;
    return bytes <= TABLE_BYTES_MAX && file_range__holds(table->range, 0, table->total) &&
           file_range__read(table->range, at, buf_grow(&table->data, bytes), bytes);
}

/* ---- qcow2 ---- */

enum { QCOW2_VERSION = 4, QCOW2_CLUSTER_BITS = 20, QCOW2_SIZE = 24, QCOW2_L1_SIZE = 36, QCOW2_L1 = 40 };
enum { QCOW2_FEATURES = 72, QCOW2_SUBCLUSTERS_FEATURE = 1 << 4, QCOW2_SUBCLUSTERS = 32 };
#define QCOW2_OFFSET_MASK UINT64_C(0x00fffffffffffe00)
#define QCOW2_COMPRESSED (UINT64_C(1) << 62)

struct qcow2 {
    const struct file_range *range;
    uint64_t bytes, cluster_bits, entry_bytes;
};

/* `left` is the part of the disk from this cluster on. */
static bool qcow2_has_cluster(const struct qcow2 *disk, const char *entry, uint64_t left)
{
    const uint64_t value = number__big(entry, U64), cluster = UINT64_C(1) << disk->cluster_bits;
    if ((value & QCOW2_COMPRESSED) != 0) { /* the last sector may be incomplete */
        const uint64_t shift = 62 - (disk->cluster_bits - 8), at = value & ((UINT64_C(1) << shift) - 1);
        const uint64_t more_sectors = (value & (QCOW2_COMPRESSED - 1)) >> shift;
        return file_range__holds(disk->range, at - at % DISK_SECTOR_BYTES, more_sectors * DISK_SECTOR_BYTES + 1);
    }
    uint64_t used = (value & 1) != 0 ? 0 : cluster; /* that bit means zeros */
    if (disk->entry_bytes > U64) {
        used = 0;
        for (uint64_t allocated = number__big(entry + U64 + U32, U32); allocated != 0; allocated >>= 1) {
            used += cluster / QCOW2_SUBCLUSTERS;
        }
    }
    const uint64_t at = value & QCOW2_OFFSET_MASK;
    return at == 0 || used == 0 || file_range__holds(disk->range, at, smaller(used, left));
}

static bool qcow2_is_whole(const struct qcow2 *disk, const struct buf *l1, struct table *l2)
{
    const uint64_t cluster = UINT64_C(1) << disk->cluster_bits, entries = cluster / disk->entry_bytes;
    for (uint64_t i = 0; i < l1->len / U64; i++) {
        const uint64_t at = number__big(l1->data + i * U64, U64) & QCOW2_OFFSET_MASK;
        if (at != 0 && !read_table(l2, at, cluster)) {
            return false;
        }
        for (uint64_t k = 0, guest = i * entries * cluster; at != 0 && k < entries && guest < disk->bytes;
             k++, guest += cluster) {
            if (!qcow2_has_cluster(disk, l2->data.data + k * disk->entry_bytes, disk->bytes - guest)) {
                return false;
            }
        }
    }
    return true;
}

static const char *check_qcow2(const struct file_range *range, const uint8_t *header, uint64_t *bytes)
{
    enum { CLUSTER_BITS_MIN = 9, CLUSTER_BITS_MAX = 21 };
    const char *problem = qcow2__find_problem(header, smaller((uint64_t)range->length, DISK_SECTOR_BYTES));
    const bool subclusters = number__big(header + QCOW2_VERSION, U32) > 2 &&
                             (number__big(header + QCOW2_FEATURES, U64) & QCOW2_SUBCLUSTERS_FEATURE) != 0;
    *bytes = number__big(header + QCOW2_SIZE, U64);
    const struct qcow2 disk = {range, *bytes, number__big(header + QCOW2_CLUSTER_BITS, U32),
                               subclusters ? 2 * U64 : U64};
    if (problem != NULL || *bytes > DISK_BYTES_MAX) {
        return problem;
    }
    if (disk.cluster_bits < CLUSTER_BITS_MIN || disk.cluster_bits > CLUSTER_BITS_MAX) {
        return DAMAGED;
    }
    const uint64_t tables = count_units(*bytes, (UINT64_C(1) << 2 * disk.cluster_bits) / disk.entry_bytes);
    if (tables > number__big(header + QCOW2_L1_SIZE, U32)) {
        return DAMAGED;
    }
    struct table l1 = {.range = range}, l2 = {.range = range};
    const bool whole =
        read_table(&l1, number__big(header + QCOW2_L1, U64), tables * U64) && qcow2_is_whole(&disk, &l1.data, &l2);
    buf_free(&l1.data);
    buf_free(&l2.data);
    return whole ? NULL : TRUNCATED;
}

/* ---- VMDK: a sparse extent with its descriptor. Positions and sizes are in sectors. ---- */

enum { VMDK_FLAGS = 8, VMDK_CAPACITY = 12, VMDK_GRAIN = 20, VMDK_DESCRIPTOR = 28, VMDK_TABLE_ENTRIES = 44 };
enum { VMDK_DIRECTORY = 56, VMDK_COMPRESSED = 1 << 16, VMDK_MARKER_BYTES = 12 };

struct vmdk {
    const struct file_range *range;
    uint64_t capacity, grain, entries;
    bool compressed;
};

static const char *vmdk_check_descriptor(const struct file_range *range, const uint8_t *header)
{
    static char text[20 * DISK_SECTOR_BYTES + 1];
    const uint64_t at = smaller(number__little(header + VMDK_DESCRIPTOR, U64), UINT32_MAX) * DISK_SECTOR_BYTES;
    memset(text, 0, sizeof text);
    if (!file_range__holds(range, at, 0) ||
        !file_range__read(range, at, text, smaller(sizeof text - 1, (uint64_t)range->length - at))) {
        return TRUNCATED;
    }
    if (strstr(text, "parentFileNameHint") != NULL) {
        return HAS_PARENT;
    }
    if (number__little(header + VMDK_CAPACITY, U64) == 0) {
        return "is a VMDK descriptor, which refers to other files";
    }
    const bool compressed = (number__little(header + VMDK_FLAGS, U32) & VMDK_COMPRESSED) != 0;
    return compressed || strstr(text, "createType") != NULL
               ? NULL
               : "is only one part of a VMDK disk; join the parts with \"qemu-img convert -O qcow2\"";
}

static bool vmdk_has_grain(const struct vmdk *disk, uint64_t sector, uint64_t left)
{
    uint8_t marker[VMDK_MARKER_BYTES];
    const uint64_t at = sector * DISK_SECTOR_BYTES;
    if (!disk->compressed) {
        return file_range__holds(disk->range, at, smaller(disk->grain, left) * DISK_SECTOR_BYTES);
    }
    return file_range__read(disk->range, at, marker, sizeof marker) &&
           file_range__holds(disk->range, at + sizeof marker, number__little(marker + U64, U32));
}

static bool vmdk_is_whole(const struct vmdk *disk, const struct buf *directory, struct table *table)
{
    uint64_t last = 1, last_left = 0; /* 0 and 1 mean zeros */
    for (uint64_t i = 0; i < directory->len / U32; i++) {
        const uint64_t at = number__little(directory->data + i * U32, U32) * DISK_SECTOR_BYTES;
        if (at != 0 && !read_table(table, at, disk->entries * U32)) {
            return false;
        }
        for (uint64_t k = 0, guest = i * disk->entries * disk->grain;
             at != 0 && k < disk->entries && guest < disk->capacity; k++, guest += disk->grain) {
            const uint64_t sector = number__little(table->data.data + k * U32, U32);
            last_left = sector > last ? disk->capacity - guest : last_left;
            last = sector > last ? sector : last;
        }
    }
    return last == 1 || vmdk_has_grain(disk, last, last_left);
}

static const char *check_vmdk(const struct file_range *range, const uint8_t *header, uint64_t *bytes)
{
    enum { GRAIN_MAX = 1 << 21, TABLE_ENTRIES_MAX = 512 };
    uint8_t footer[DISK_SECTOR_BYTES];
    const char *problem = vmdk_check_descriptor(range, header);
    if (problem != NULL) {
        return problem;
    }
    if (number__little(header + VMDK_DIRECTORY, U64) == UINT64_MAX) { /* a stream has the real header at its end */
        const uint64_t at = (count_units((uint64_t)range->length, DISK_SECTOR_BYTES) - 2) * DISK_SECTOR_BYTES;
        if (!file_range__read(range, at, footer, sizeof footer) || at == 0 || memcmp(footer, header, U32) != 0) {
            return TRUNCATED;
        }
        header = footer;
    }
    const struct vmdk disk = {range, number__little(header + VMDK_CAPACITY, U64),
                              number__little(header + VMDK_GRAIN, U64),
                              number__little(header + VMDK_TABLE_ENTRIES, U32),
                              (number__little(header + VMDK_FLAGS, U32) & VMDK_COMPRESSED) != 0};
    const uint64_t at = number__little(header + VMDK_DIRECTORY, U64);
    if (disk.grain == 0 || disk.grain > GRAIN_MAX || disk.entries == 0 || disk.entries > TABLE_ENTRIES_MAX ||
        disk.capacity > INT64_MAX / DISK_SECTOR_BYTES || at > INT64_MAX / DISK_SECTOR_BYTES) {
        return DAMAGED;
    }
    *bytes = disk.capacity * DISK_SECTOR_BYTES;
    struct table directory = {.range = range}, table = {.range = range};
    const bool whole =
        read_table(&directory, at * DISK_SECTOR_BYTES, count_units(disk.capacity, disk.entries * disk.grain) * U32) &&
        vmdk_is_whole(&disk, &directory.data, &table);
    buf_free(&directory.data);
    buf_free(&table.data);
    return whole ? NULL : TRUNCATED;
}

/* ---- VHDX ---- */

#define VHDX_BLOCK_TABLE "\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08"
#define VHDX_METADATA "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
#define VHDX_PARAMETERS "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
#define VHDX_DISK_SIZE "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"
#define VHDX_SECTOR_SIZE "\x1d\xbf\x41\x81\x6f\xa9\x09\x47\xba\x47\xf2\x33\xa8\xfa\xab\x5f"
enum { VHDX_REGIONS = 192 << 10, VHDX_INDEX_BYTES = 64 << 10, VHDX_ENTRY_BYTES = 32, VHDX_GUID_BYTES = 16 };
enum { VHDX_HAS_PARENT = 2, VHDX_STATE_MASK = 7, VHDX_PRESENT = 6 };

/* Returns what follows the GUID in its entry of an index, or NULL. */
static const uint8_t *vhdx_find(const uint8_t *index, size_t header_bytes, const char *guid)
{
    for (size_t at = header_bytes; at + VHDX_ENTRY_BYTES <= VHDX_INDEX_BYTES; at += VHDX_ENTRY_BYTES) {
        if (memcmp(index + at, guid, VHDX_GUID_BYTES) == 0) {
            return index + at + VHDX_GUID_BYTES;
        }
    }
    return NULL;
}

/* Returns 0 if the item is missing. */
static uint64_t vhdx_read_item(const struct file_range *range, uint64_t metadata, const char *guid, size_t bytes)
{
    static uint8_t index[VHDX_INDEX_BYTES];
    uint8_t value[U64];
    const uint8_t *entry =
        file_range__read(range, metadata, index, sizeof index) ? vhdx_find(index, VHDX_ENTRY_BYTES, guid) : NULL;
    return entry != NULL && file_range__read(range, metadata + number__little(entry, U32), value, bytes)
               ? number__little(value, bytes)
               : 0;
}

static bool vhdx_is_whole(const struct file_range *range, const uint8_t *region, uint64_t block, uint64_t bytes)
{
    struct table table = {.range = range};
    /* After so many entries of blocks, the table has one of a bitmap. */
    const uint64_t run = (UINT64_C(1) << 23) * DISK_SECTOR_BYTES / block;
    bool whole = read_table(&table, number__little(region, U64), number__little(region + U64, U32));
    for (uint64_t i = 0; whole && i * block < bytes && i + i / run < table.data.len / U64; i++) {
        const uint64_t entry = number__little(table.data.data + (i + i / run) * U64, U64);
        whole = (entry & VHDX_STATE_MASK) != VHDX_PRESENT ||
                file_range__holds(range, entry - entry % MIB, smaller(block, bytes - i * block));
    }
    buf_free(&table.data);
    return whole;
}

static const char *check_vhdx(const struct file_range *range, const uint8_t *header, uint64_t *bytes)
{
    static uint8_t index[VHDX_INDEX_BYTES];
    if (!file_range__read(range, VHDX_REGIONS, index, sizeof index)) {
        return TRUNCATED;
    }
    const uint8_t *blocks = vhdx_find(index, VHDX_GUID_BYTES, VHDX_BLOCK_TABLE);
    const uint8_t *region = vhdx_find(index, VHDX_GUID_BYTES, VHDX_METADATA);
    if (blocks == NULL || region == NULL) {
        return DAMAGED;
    }
    const uint64_t metadata = number__little(region, U64);
    if (!file_range__holds(range, metadata, number__little(region + U64, U32))) {
        return TRUNCATED;
    }
    const uint64_t parameters = vhdx_read_item(range, metadata, VHDX_PARAMETERS, U64), block = (uint32_t)parameters;
    *bytes = vhdx_read_item(range, metadata, VHDX_DISK_SIZE, U64);
    if ((parameters >> 32 & VHDX_HAS_PARENT) != 0) {
        return HAS_PARENT;
    }
    if (block < MIB) {
        return DAMAGED;
    }
    if (vhdx_read_item(range, metadata, VHDX_SECTOR_SIZE, U32) != DISK_SECTOR_BYTES) {
        return "does not have logical sectors of 512 bytes";
    }
    return vhdx_is_whole(range, blocks, block, *bytes) ? NULL : TRUNCATED;
}

/* ---- VDI and raw ---- */

static const char *check_vdi(const struct file_range *range, const uint8_t *header, uint64_t *bytes)
{
    enum { AT_TYPE = 0x4c, AT_DATA = 0x158, AT_SIZE = 0x170, AT_BLOCK_SIZE = 0x178, AT_ALLOCATED = 0x184 };
    enum { TYPE_STATIC = 2 }; /* those above it are differences */
    *bytes = number__little(header + AT_SIZE, U64);
    if (number__little(header + AT_TYPE, U32) > TYPE_STATIC) {
        return HAS_PARENT;
    }
    const uint64_t data = number__little(header + AT_ALLOCATED, U32) * number__little(header + AT_BLOCK_SIZE, U32);
    return file_range__holds(range, number__little(header + AT_DATA, U32), data) ? NULL : TRUNCATED;
}

static const char *check_raw(const struct file_range *range, const uint8_t *header, uint64_t *bytes)
{
    static const char vhd_footer[] = "conectix";
    char last[sizeof vhd_footer - 1];
    struct partition_table table;
    if (range->length > DISK_SECTOR_BYTES &&
        file_range__read(range, (uint64_t)range->length - DISK_SECTOR_BYTES, last, sizeof last) &&
        memcmp(last, vhd_footer, sizeof last) == 0) {
        return "is a fixed VHD disk; convert it first with \"qemu-img convert -f vpc -O qcow2\"";
    }
    partitions__read(range, &table);
    *bytes = (uint64_t)range->length;
    return table.end_sector <= count_units(*bytes, DISK_SECTOR_BYTES) ? NULL
                                                                      : TRUNCATED ": its last partition is incomplete";
}

int disk_formats__check(struct disk_file *disk, const char *name, struct error *err)
{
    static const struct {
        const char *format;
        const char *(*check)(const struct file_range *range, const uint8_t *header, uint64_t *bytes);
    } checks[] = {
        {"qcow2", check_qcow2}, {"vmdk", check_vmdk}, {"vhdx", check_vhdx}, {"vdi", check_vdi}, {"raw", check_raw}};
    uint8_t header[DISK_SECTOR_BYTES];
    uint64_t bytes = 0;
    file_range__read_sector(&disk->range, header);
    const struct disk_signature *signature = disk_signature_find(header);
    if (signature != NULL && signature->kind == DISK_FILE_REFUSED) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is %s; %s", name, signature->what, signature->advice);
    }
    disk->format = signature != NULL && signature->format != NULL ? signature->format : "raw";
    for (size_t i = 0; i < countof(checks); i++) {
        const char *problem =
            str_eq(checks[i].format, disk->format) ? checks[i].check(&disk->range, header, &bytes) : NULL;
        if (problem != NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s %s", name, problem);
        }
    }
    if (bytes < DISK_SECTOR_BYTES || bytes > DISK_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s must have between %d bytes and %d TiB", name,
                         DISK_SECTOR_BYTES, (int)(DISK_BYTES_MAX >> 40));
    }
    disk->bytes = (int64_t)count_units(bytes, DISK_SECTOR_BYTES) * DISK_SECTOR_BYTES;
    return STATUS_OK;
}
