/* See inventory.h. */
#include "inventory.h"

#include "server/lib/ovsdb/ovsdb_values.h"

#include <stdio.h>
#include <stdlib.h>

void ovn_inventory_add(struct ovn_inventory *inventory, enum ovn_table table, const json_t *rows)
{
    covey_assert(!inventory->complete);
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        const char *uuid = ovsdb_row_text(row, "_uuid");
        struct ovn_listed_row listed = {.network = ovn_stored_network(row), .table = table};
        if (listed.network == 0 || uuid == NULL || !uuid_valid(uuid)) {
            continue;
        }
        snprintf(listed.uuid, sizeof listed.uuid, "%s", uuid);
        snprintf(listed.fence, sizeof listed.fence, "%s", ovn_stored_fence(row));
        if (inventory->count == inventory->capacity) {
            inventory->capacity = 2 * inventory->capacity + 64;
            inventory->rows = xrealloc(inventory->rows, inventory->capacity * sizeof *inventory->rows);
        }
        inventory->rows[inventory->count++] = listed;
    }
}

static int compare_networks(const void *left, const void *right)
{
    const int64_t a = ((const struct ovn_listed_row *)left)->network;
    const int64_t b = ((const struct ovn_listed_row *)right)->network;
    return (a > b) - (a < b);
}

void ovn_inventory_complete(struct ovn_inventory *inventory)
{
    if (inventory->count > 0) {
        qsort(inventory->rows, inventory->count, sizeof *inventory->rows, compare_networks);
    }
    inventory->complete = true;
}

void ovn_inventory_clear(struct ovn_inventory *inventory)
{
    free(inventory->rows);
    *inventory = (struct ovn_inventory){0};
}

/* The position of the network's first row, or of the first row after it. */
static size_t first_row(const struct ovn_inventory *inventory, int64_t network)
{
    covey_assert(inventory->complete);
    size_t low = 0;
    for (size_t high = inventory->count; low < high;) {
        const size_t middle = low + (high - low) / 2;
        if (inventory->rows[middle].network < network) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

json_t *ovn_inventory_select(const struct ovn_inventory *inventory, int64_t network)
{
    json_t *selects = json_array();
    for (size_t i = first_row(inventory, network); i < inventory->count && inventory->rows[i].network == network; i++) {
        json_array_append_new(selects, ovn_select_row(inventory->rows[i].table, inventory->rows[i].uuid));
    }
    return selects;
}

enum ovn_listing ovn_inventory_check(const struct ovn_inventory *inventory, int64_t network,
                                     const struct ovn_stored *stored)
{
    enum ovn_listing listing = LISTING_UNFENCED;
    for (size_t i = first_row(inventory, network); i < inventory->count && inventory->rows[i].network == network; i++) {
        if (inventory->rows[i].table != OVN_ADDRESS_SET) {
            continue;
        }
        const json_t *row = json_object_get(stored->tables[OVN_ADDRESS_SET], inventory->rows[i].uuid);
        if (row == NULL || !str_eq(ovn_stored_fence(row), inventory->rows[i].fence)) {
            return LISTING_OUTDATED;
        }
        listing = LISTING_CURRENT;
    }
    return listing;
}
