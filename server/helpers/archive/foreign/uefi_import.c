/* See uefi_import.h. The devices of the new machine have other PCI addresses, so no variable may keep a path through
 * them. */
#include "uefi_import.h"

#include "boot_entry.h"
#include "server/model/machines/uefi_store.h"
#include <string.h>

enum { U16 = 2, U32 = 4, PATH_SIZE_AT = 4, DESCRIPTION_AT = 6, NODE_HEADER_BYTES = 4 };
enum { NODE_PARTITION = 0x0104, NODE_END = 0x7f };

bool uefi_import__enforces(const struct buf *former)
{
    return uefi_store_has_platform_key(former) && uefi_store_find_off_switch(former) == 0;
}

/* Positions in the value of a boot entry. */
struct entry_path {
    size_t start, partition;
};

/* Returns false unless the variable is a boot entry for a partition. */
static bool find_partition(const struct uefi_variable *one, struct entry_path *out)
{
    size_t at = DESCRIPTION_AT;
    if (!uefi_variable_has_name(one, "Boot####")) {
        return false;
    }
    while (at + U16 <= one->value_size && number__little(one->value + at, U16) != 0) {
        at += U16;
    }
    out->start = at += U16;
    if (at > one->value_size) {
        return false;
    }
    const size_t end = at + number__little(one->value + PATH_SIZE_AT, U16);
    while (end <= one->value_size && at + NODE_HEADER_BYTES <= end && one->value[at] != NODE_END) {
        const size_t length = number__little(one->value + at + U16, U16);
        if (number__little(one->value + at, U16) == NODE_PARTITION) {
            out->partition = at;
            return true;
        }
        if (length < NODE_HEADER_BYTES) {
            return false;
        }
        at += length;
    }
    return false;
}

/* The firmware's menu writes the whole path. Without its beginning, the firmware seeks the partition on all disks. */
static void add_entry(const struct uefi_variable *one, const struct entry_path *path, struct buf *store)
{
    const size_t at = store->len, value_at = (size_t)(one->value - one->data), removed = path->partition - path->start;
    buf_add(store, one->data, value_at + path->start);
    buf_add(store, one->value + path->partition, one->value_size - path->partition);
    number__put_little(store->data + at + DATA_SIZE_AT, U32, one->value_size - removed);
    number__put_little(store->data + at + value_at + PATH_SIZE_AT, U16,
                       number__little(one->value + PATH_SIZE_AT, U16) - removed);
    buf_add(store, "\xff\xff\xff", (U32 - store->len % U32) % U32);
}

static bool has_any_name(const struct uefi_variable *one, const char *const names[3])
{
    return uefi_variable_has_name(one, names[0]) || uefi_variable_has_name(one, names[1]) ||
           uefi_variable_has_name(one, names[2]);
}

static void add_variables(const struct buf *from, bool keeps_entries, struct buf *store)
{
    static const char *const consoles[] = {"ConIn", "ConOut", "ErrOut"};
    static const char *const entries[] = {"Boot####", "BootOrder", "BootNext"};
    for (struct uefi_variable one = {0}; uefi_store_next(from, &one);) {
        struct entry_path path;
        if (find_partition(&one, &path)) {
            add_entry(&one, &path, store);
        } else if (!has_any_name(&one, consoles) && (keeps_entries || !has_any_name(&one, entries))) {
            buf_add(store, one.data, one.size);
        }
    }
}

static bool has_entry(const struct buf *store)
{
    struct entry_path path;
    for (struct uefi_variable one = {0}; uefi_store_next(store, &one);) {
        if (find_partition(&one, &path)) {
            return true;
        }
    }
    return false;
}

void uefi_import__create(const struct buf *former, const struct file_range *disk, struct buf *store)
{
    struct buf created = {0};
    if (!has_entry(former)) {
        boot_entry__create(disk, &created);
    }
    const struct buf *first = uefi_store_end(former) > 0 ? former : &created;
    if (first->len > 0) {
        buf_add(store, first->data, VARIABLES_AT);
        add_variables(former, created.len == 0, store);
        add_variables(&created, true, store);
        number__put_little(store->data + STORE_SIZE_AT, U32, store->len - STORE_AT);
    }
    buf_free(&created);
}
