/* See boot_entry.h. Only the short names of FAT are read, which the firmware accepts too. */
#include "boot_entry.h"

#include "partitions.h"
#include "server/model/machines/uefi_store.h"
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

enum { U16 = 2, U32 = 4, U64 = 8 };

/* ---- the EFI system partition ---- */

enum { ENTRY_BYTES = 32, ENTRY_FLAGS = 11, ENTRY_CLUSTER_HIGH = 20, ENTRY_CLUSTER = 26, BASE_BYTES = 8 };
enum { FLAG_LABEL = 0x08, FLAG_DIRECTORY = 0x10, DELETED = 0xe5, FIRST_CLUSTER = 2 };
enum { DIRECTORY_BYTES_MAX = 64 << 10 };

struct fat {
    struct file_range range;
    uint64_t table_at, root_at, data_at, cluster_bytes, clusters, root_cluster;
    unsigned bits; /* of an entry in the table */
};

struct directory {
    uint8_t entries[DIRECTORY_BYTES_MAX];
    size_t bytes;
};

static bool open_fat(struct fat *fat)
{
    enum { SECTOR = 11, CLUSTER = 13, RESERVED = 14, TABLES = 16, ROOT_ENTRIES = 17, SECTORS_16 = 19, TABLE_16 = 22 };
    enum { SECTORS_32 = 32, TABLE_32 = 36, ROOT_CLUSTER = 44, FAT12_CLUSTERS_MAX = 4084 };
    uint8_t boot[DISK_SECTOR_BYTES];
    file_range__read_sector(&fat->range, boot);
    const uint64_t sector = number__little(boot + SECTOR, U16), small_table = number__little(boot + TABLE_16, U16);
    const uint64_t small_total = number__little(boot + SECTORS_16, U16);
    const uint64_t total = (small_total != 0 ? small_total : number__little(boot + SECTORS_32, U32)) * sector;
    const uint64_t table = (small_table != 0 ? small_table : number__little(boot + TABLE_32, U32)) * sector;
    fat->cluster_bytes = boot[CLUSTER] * sector;
    fat->table_at = number__little(boot + RESERVED, U16) * sector;
    fat->root_at = fat->table_at + boot[TABLES] * table;
    fat->data_at = fat->root_at + number__little(boot + ROOT_ENTRIES, U16) * ENTRY_BYTES;
    if (fat->cluster_bytes < DISK_SECTOR_BYTES || total < fat->data_at) {
        return false;
    }
    fat->clusters = (total - fat->data_at) / fat->cluster_bytes;
    fat->bits = small_table == 0 ? 32 : fat->clusters > FAT12_CLUSTERS_MAX ? 16 : 12;
    fat->root_cluster = small_table == 0 ? number__little(boot + ROOT_CLUSTER, U32) : 0;
    return true;
}

static uint64_t next_cluster(const struct fat *fat, uint64_t cluster)
{
    enum { USED_BITS_MAX = 28 };
    uint8_t entry[U32];
    const uint64_t bit = cluster * fat->bits, used = fat->bits < USED_BITS_MAX ? fat->bits : USED_BITS_MAX;
    return file_range__read(&fat->range, fat->table_at + bit / 8, entry, sizeof entry)
               ? number__little(entry, U32) >> bit % 8 & ((UINT64_C(1) << used) - 1)
               : 0;
}

static bool append_entries(const struct fat *fat, uint64_t at, uint64_t bytes, struct directory *out)
{
    bytes = bytes < sizeof out->entries - out->bytes ? bytes : sizeof out->entries - out->bytes;
    const bool read = bytes > 0 && file_range__read(&fat->range, at, out->entries + out->bytes, bytes);
    out->bytes += read ? bytes : 0;
    return read;
}

/* `entry` is NULL for the root. */
static void read_directory(const struct fat *fat, const uint8_t *entry, struct directory *out)
{
    const uint64_t high = entry != NULL && fat->bits == 32 ? number__little(entry + ENTRY_CLUSTER_HIGH, U16) : 0;
    uint64_t cluster = entry != NULL ? high << 16 | number__little(entry + ENTRY_CLUSTER, U16) : fat->root_cluster;
    out->bytes = 0;
    if (entry == NULL) {
        append_entries(fat, fat->root_at, fat->data_at - fat->root_at, out);
    }
    while (
        cluster >= FIRST_CLUSTER && cluster - FIRST_CLUSTER < fat->clusters &&
        append_entries(fat, fat->data_at + (cluster - FIRST_CLUSTER) * fat->cluster_bytes, fat->cluster_bytes, out)) {
        cluster = next_cluster(fat, cluster);
    }
}

/* Returns the entry after `entry`, or the first one for NULL. Parts of long names have the flag of a label. */
static const uint8_t *next_entry(const struct directory *directory, const uint8_t *entry)
{
    for (size_t at = entry != NULL ? (size_t)(entry - directory->entries) + ENTRY_BYTES : 0;
         at + ENTRY_BYTES <= directory->bytes && directory->entries[at] != 0; at += ENTRY_BYTES) {
        entry = directory->entries + at;
        if (entry[0] != DELETED && entry[0] != '.' && (entry[ENTRY_FLAGS] & FLAG_LABEL) == 0) {
            return entry;
        }
    }
    return NULL;
}

static const uint8_t *find_entry(const struct directory *directory, const char *base, const char *extension)
{
    char name[ENTRY_FLAGS + 1];
    snprintf(name, sizeof name, "%-8.8s%-3.3s", base, extension);
    const uint8_t *entry = next_entry(directory, NULL);
    while (entry != NULL && memcmp(entry, name, ENTRY_FLAGS) != 0) {
        entry = next_entry(directory, entry);
    }
    return entry;
}

/* Sets `vendor` to the first directory in \EFI that has the loader. */
static bool find_loader(const struct fat *fat, const struct directory *efi, const char *loader,
                        char vendor[BASE_BYTES + 1])
{
    static struct directory files;
    for (const uint8_t *entry = next_entry(efi, NULL); entry != NULL; entry = next_entry(efi, entry)) {
        snprintf(vendor, BASE_BYTES + 1, "%.*s", BASE_BYTES, (const char *)entry);
        for (size_t end = strlen(vendor); end > 0 && vendor[end - 1] == ' '; end--) {
            vendor[end - 1] = '\0';
        }
        if ((entry[ENTRY_FLAGS] & FLAG_DIRECTORY) != 0 && entry[BASE_BYTES] == ' ') {
            read_directory(fat, entry, &files);
            if (find_entry(&files, loader, "EFI") != NULL) {
                return true;
            }
        }
    }
    return false;
}

/* ---- the variables ---- */

static void add_number(struct buf *out, size_t bytes, uint64_t number)
{
    number__put_little(buf_grow(out, bytes), bytes, number);
}

static void add_text(struct buf *out, const char *text)
{
    for (size_t i = 0; i <= strlen(text); i++) {
        add_number(out, U16, (unsigned char)text[i]);
    }
}

static void add_variable(struct buf *store, const char *name, const void *data, size_t bytes)
{
    enum { PERSISTENT_AND_VISIBLE = 7 };
    uint8_t header[NAME_AT] = {0xaa, 0x55, [STATE_AT] = STATE_ADDED, [ATTRIBUTES_AT] = PERSISTENT_AND_VISIBLE};
    number__put_little(header + NAME_SIZE_AT, U32, (strlen(name) + 1) * U16);
    number__put_little(header + DATA_SIZE_AT, U32, bytes);
    memcpy(header + GUID_AT, GLOBAL_GUID, GUID_BYTES); // NOLINT(bugprone-not-null-terminated-result): no text
    buf_add(store, header, sizeof header);
    add_text(store, name);
    buf_add(store, data, bytes);
    add_number(store, (U32 - store->len % U32) % U32, UINT32_MAX);
}

/* A device path, as efibootmgr writes it: the partition, the file and the end. */
static void add_path(struct buf *out, const struct partition_table *table, const char *file)
{
    enum { NODE_PARTITION = 0x0104, NODE_FILE = 0x0404, NODE_END = 0xff7f, PARTITION_NODE_BYTES = 42 };
    add_number(out, U16, NODE_PARTITION);
    add_number(out, U16, PARTITION_NODE_BYTES);
    add_number(out, U32, table->esp.number);
    add_number(out, U64, table->esp.first_sector);
    add_number(out, U64, table->esp.sectors);
    buf_add(out, table->esp.id, sizeof table->esp.id);
    buf_add(out, table->gpt ? "\2\2" : "\1\1", 2); /* the types of the table and of the ID */
    add_number(out, U16, NODE_FILE);
    add_number(out, U16, U32 + (strlen(file) + 1) * U16);
    add_text(out, file);
    add_number(out, U16, NODE_END);
    add_number(out, U16, U32);
}

static void write_store(const struct partition_table *table, const char *vendor, const char *loader, struct buf *store)
{
    enum { OPTION_ACTIVE = 1 };
    char file[sizeof "\\EFI\\VENDOR78\\LOADER78.EFI"];
    struct buf path = {0}, option = {0};
    snprintf(file, sizeof file, "\\EFI\\%.8s\\%.8s.EFI", vendor, loader);
    add_path(&path, table, file);
    add_number(&option, U32, OPTION_ACTIVE);
    add_number(&option, U16, path.len);
    add_text(&option, vendor);
    buf_add(&option, path.data, path.len);

    memset(buf_grow(store, VARIABLES_AT), 0, VARIABLES_AT);
    // NOLINTBEGIN(bugprone-not-null-terminated-result): these are no texts
    memcpy(store->data + SIGNATURE_AT, "_FVH", U32);
    memcpy(store->data + STORE_AT, AUTHENTICATED_STORE_GUID, GUID_BYTES);
    // NOLINTEND(bugprone-not-null-terminated-result)
    add_variable(store, "Boot0000", option.data, option.len);
    add_variable(store, "BootOrder", &(uint16_t){0}, U16);
    number__put_little(store->data + STORE_SIZE_AT, U32, store->len - STORE_AT);
    buf_free(&path);
    buf_free(&option);
}

void boot_entry__create(const struct file_range *disk, struct buf *store)
{
    static const char *const loaders[] = {"SHIMX64", "GRUBX64", "SYSTEM~1" /* systemd-bootx64 */};
    static struct directory root, efi;
    struct partition_table table;
    char vendor[BASE_BYTES + 1];
    partitions__read(disk, &table);
    if (table.esp.number == 0 || table.esp.first_sector >= (uint64_t)disk->length / DISK_SECTOR_BYTES) {
        return;
    }
    const int64_t start = (int64_t)table.esp.first_sector * DISK_SECTOR_BYTES;
    struct fat fat = {.range = {disk->fd, disk->offset + start, disk->length - start}};
    if (!open_fat(&fat)) {
        return;
    }
    read_directory(&fat, NULL, &root);
    const uint8_t *entry = find_entry(&root, "EFI", "");
    if (entry == NULL) {
        return;
    }
    read_directory(&fat, entry, &efi);
    if (find_loader(&fat, &efi, "BOOTX64", vendor) && str_eq(vendor, "BOOT")) {
        return;
    }
    for (size_t i = 0; i < countof(loaders) && store->len == 0; i++) {
        if (find_loader(&fat, &efi, loaders[i], vendor)) {
            write_store(&table, vendor, loaders[i], store);
        }
    }
}
