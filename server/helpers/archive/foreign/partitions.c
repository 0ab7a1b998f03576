/* See partitions.h. */
#include "partitions.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>
#include <zlib.h>

#define TYPE_ESP "\x28\x73\x2a\xc1\x1f\xf8\xd2\x11\xba\x4b\x00\xa0\xc9\x3e\xc9\x3b"
#define TYPE_BIOS_BOOT "Hah!IdontNeedEFI"
#define TYPE_FREEBSD_BOOT "\x9d\x6b\xbd\x83\x41\x7f\xdc\x11\xbe\x0b\x00\x15\x60\xb8\x4f\x0f"
#define TYPE_MICROSOFT_RESERVED "\x16\xe3\xc9\xe3\x5c\x0b\xb8\x4d\x81\x7d\xf9\x2d\xf0\x02\x15\xae"

enum { U32 = 4, U64 = 8, ID_BYTES = 16 };
enum { MBR_CODE_BYTES = 440, MBR_ENTRIES_AT = 446, MBR_ENTRY_BYTES = 16, MBR_ENTRIES = 4 };
enum { MBR_TYPE = 4, MBR_FIRST = 8, MBR_SECTORS = 12 }; /* in an entry */
enum { MBR_ACTIVE = 0x80, MBR_NTFS = 0x07, MBR_PROTECTIVE = 0xee, MBR_ESP = 0xef };
enum { GPT_HEADER_SIZE = 12, GPT_CRC = 16, GPT_OWN = 24, GPT_OTHER = 32, GPT_LAST_USABLE = 48, GPT_ENTRIES = 72 };
enum { GPT_COUNT = 80, GPT_ENTRY_SIZE = 84, GPT_ENTRIES_CRC = 88, GPT_HEADER_BYTES_MIN = 92 };
enum { ENTRY_ID = 16, ENTRY_FIRST = 32, ENTRY_LAST = 40, ENTRY_FLAGS = 48, ENTRY_BYTES_MIN = 128 };
enum { FLAG_LEGACY_BOOTABLE = 1 << 2 };

static const uint8_t zeros[MBR_CODE_BYTES];

struct gpt {
    uint8_t header[DISK_SECTOR_BYTES];
    uint8_t entries[PARTITIONS_HEAD_BYTES / 2];
    size_t count, entry_bytes, sectors;
};

static uint32_t header_crc(const uint8_t *header)
{
    uint8_t copy[DISK_SECTOR_BYTES];
    memcpy(copy, header, sizeof copy);
    memset(copy + GPT_CRC, 0, U32);
    return (uint32_t)crc32(0, copy, (uInt)number__little(header + GPT_HEADER_SIZE, U32));
}

static bool load_gpt(const struct file_range *disk, struct gpt *gpt)
{
    const uint8_t *header = gpt->header;
    if (!file_range__read(disk, DISK_SECTOR_BYTES, gpt->header, sizeof gpt->header) ||
        memcmp(header, "EFI PART", U64) != 0) {
        return false;
    }
    const uint64_t size = number__little(header + GPT_HEADER_SIZE, U32), at = number__little(header + GPT_ENTRIES, U64);
    gpt->count = number__little(header + GPT_COUNT, U32);
    gpt->entry_bytes = number__little(header + GPT_ENTRY_SIZE, U32);
    const uint64_t bytes = (uint64_t)gpt->count * gpt->entry_bytes;
    gpt->sectors = (bytes + DISK_SECTOR_BYTES - 1) / DISK_SECTOR_BYTES;
    return size >= GPT_HEADER_BYTES_MIN && size <= DISK_SECTOR_BYTES && gpt->entry_bytes >= ENTRY_BYTES_MIN &&
           bytes <= sizeof gpt->entries && at <= UINT32_MAX &&
           header_crc(header) == number__little(header + GPT_CRC, U32) &&
           file_range__read(disk, at * DISK_SECTOR_BYTES, gpt->entries, gpt->sectors * DISK_SECTOR_BYTES) &&
           crc32(0, gpt->entries, (uInt)bytes) == number__little(header + GPT_ENTRIES_CRC, U32);
}

static void note_partition(struct partition_table *table, struct partition one, bool is_esp)
{
    const uint64_t end = one.first_sector + one.sectors;
    table->end_sector = end > table->end_sector ? end : table->end_sector;
    if (is_esp && table->esp.number == 0) {
        table->esp = one;
    }
}

static void read_gpt(const struct gpt *gpt, bool has_code, struct partition_table *out)
{
    out->gpt = true;
    for (size_t i = 0; i < gpt->count; i++) {
        const uint8_t *entry = gpt->entries + i * gpt->entry_bytes;
        const uint64_t first = number__little(entry + ENTRY_FIRST, U64);
        struct partition one = {(uint32_t)i + 1, first, number__little(entry + ENTRY_LAST, U64) - first + 1};
        if (memcmp(entry, zeros, ID_BYTES) == 0) {
            continue;
        }
        memcpy(one.id, entry + ENTRY_ID, ID_BYTES);
        note_partition(out, one, memcmp(entry, TYPE_ESP, ID_BYTES) == 0);
        out->windows |= memcmp(entry, TYPE_MICROSOFT_RESERVED, ID_BYTES) == 0;
        const bool has_loader =
            memcmp(entry, TYPE_BIOS_BOOT, ID_BYTES) == 0 || memcmp(entry, TYPE_FREEBSD_BOOT, ID_BYTES) == 0;
        out->bios |= has_code && (has_loader || (entry[ENTRY_FLAGS] & FLAG_LEGACY_BOOTABLE) != 0);
    }
}

static bool is_protective(const uint8_t *mbr)
{
    for (size_t i = 0; i < MBR_ENTRIES; i++) {
        if (mbr[MBR_ENTRIES_AT + i * MBR_ENTRY_BYTES + MBR_TYPE] == MBR_PROTECTIVE) {
            return true;
        }
    }
    return false;
}

static void read_mbr(const uint8_t *mbr, bool has_code, struct partition_table *out)
{
    bool has_active = false;
    for (size_t i = 0; i < MBR_ENTRIES; i++) {
        const uint8_t *entry = mbr + MBR_ENTRIES_AT + i * MBR_ENTRY_BYTES;
        struct partition one = {(uint32_t)i + 1, number__little(entry + MBR_FIRST, U32),
                                number__little(entry + MBR_SECTORS, U32)};
        if (entry[0] != 0 && entry[0] != MBR_ACTIVE) { /* the boot sector of a file system */
            *out = (struct partition_table){0};
            return;
        }
        if (entry[MBR_TYPE] != 0) {
            memcpy(one.id, mbr + MBR_CODE_BYTES, U32);
            note_partition(out, one, entry[MBR_TYPE] == MBR_ESP);
            has_active |= entry[0] == MBR_ACTIVE && entry[MBR_TYPE] != MBR_ESP;
            out->windows |= entry[0] == MBR_ACTIVE && entry[MBR_TYPE] == MBR_NTFS;
        }
    }
    /* Partitioning tools write code that only starts the active partition. GRUB needs none. */
    out->bios = has_code && (has_active || memmem(mbr, MBR_CODE_BYTES, "GRUB", strlen("GRUB")) != NULL);
}

void partitions__read(const struct file_range *disk, struct partition_table *out)
{
    static struct gpt gpt;
    uint8_t mbr[DISK_SECTOR_BYTES];
    *out = (struct partition_table){0};
    file_range__read_sector(disk, mbr);
    const bool has_code = memcmp(mbr, zeros, MBR_CODE_BYTES) != 0;
    if (!disk_has_boot_signature(mbr)) {
        return;
    }
    if (!is_protective(mbr)) {
        read_mbr(mbr, has_code, out);
    } else if (load_gpt(disk, &gpt)) {
        read_gpt(&gpt, has_code, out);
    }
}

/* ---- the backup GPT ---- */

static bool write_sectors(const struct file_range *disk, uint64_t sector, const uint8_t *data, size_t count)
{
    const size_t bytes = count * DISK_SECTOR_BYTES;
    return pwrite(disk->fd, data, bytes, disk->offset + (int64_t)sector * DISK_SECTOR_BYTES) == (ssize_t)bytes;
}

static bool write_header(const struct file_range *disk, uint8_t *header, uint64_t own, uint64_t other, uint64_t entries)
{
    number__put_little(header + GPT_OWN, U64, own);
    number__put_little(header + GPT_OTHER, U64, other);
    number__put_little(header + GPT_ENTRIES, U64, entries);
    number__put_little(header + GPT_CRC, U32, header_crc(header));
    return write_sectors(disk, own, header, 1) && fdatasync(disk->fd) == 0;
}

/* A hybrid MBR, which has further partitions, stays as it is. */
static bool extend_protection(const struct file_range *disk, uint64_t last)
{
    uint8_t mbr[DISK_SECTOR_BYTES], *entry = mbr + MBR_ENTRIES_AT;
    file_range__read_sector(disk, mbr);
    if (entry[MBR_TYPE] != MBR_PROTECTIVE ||
        memcmp(entry + MBR_ENTRY_BYTES, zeros, (size_t)(MBR_ENTRIES - 1) * MBR_ENTRY_BYTES) != 0) {
        return true;
    }
    number__put_little(entry + MBR_SECTORS, U32, last < UINT32_MAX ? last : UINT32_MAX);
    return write_sectors(disk, 0, mbr, 1) && fdatasync(disk->fd) == 0;
}

/* The new backup is on disk before the primary header names it, so the table is valid at every moment. */
int partitions__move_backup(const struct file_range *disk, struct error *err)
{
    static struct gpt gpt;
    struct partition_table table;
    partitions__read(disk, &table);
    if (!table.gpt || !load_gpt(disk, &gpt)) {
        return STATUS_OK;
    }
    const uint64_t last = (uint64_t)disk->length / DISK_SECTOR_BYTES - 1, backup = last - gpt.sectors;
    const uint64_t primary = number__little(gpt.header + GPT_ENTRIES, U64);
    if (number__little(gpt.header + GPT_OTHER, U64) >= last || table.end_sector > backup ||
        primary + gpt.sectors > backup || number__little(gpt.header + GPT_LAST_USABLE, U64) >= backup) {
        return STATUS_OK;
    }
    number__put_little(gpt.header + GPT_LAST_USABLE, U64, backup - 1);
    errno = ENOSPC; /* for a short write */
    if (!write_sectors(disk, backup, gpt.entries, gpt.sectors) || !write_header(disk, gpt.header, last, 1, backup) ||
        !write_header(disk, gpt.header, 1, last, primary) || !extend_protection(disk, last)) {
        return error_errno(err, errno, "Failed to move the backup partition table to the end of the disk");
    }
    return STATUS_OK;
}
