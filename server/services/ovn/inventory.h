/* The UUIDs of the rows that a cluster has in OVN's northbound database, by network. Pure.
 *
 * ovsdb-server scans a whole table to find a network's rows by their external_ids, but has an index on UUIDs. With one
 * inventory, comparing all networks therefore takes linear time. */
#ifndef COVEY_SERVER_SERVICES_OVN_INVENTORY_H
#define COVEY_SERVER_SERVICES_OVN_INVENTORY_H

#include "rows.h"

/* Taking an inventory costs about as much as scanning the tables for this many networks. */
enum { OVN_INVENTORY_NETWORKS_MIN = 128 };

struct ovn_listed_row {
    int64_t network;
    enum ovn_table table;
    char uuid[37];
    char fence[OVN_FENCE_BYTES];
};

/* Zero-initialize it. */
struct ovn_inventory {
    struct ovn_listed_row *rows; /* ordered by network once it is complete */
    size_t count, capacity;
    bool complete;
    size_t misses; /* comparisons that it was too old for */
};

/* Adds the result of ovn_select_table(). Read OVN_ADDRESS_SET first, so that the fence reveals every later change. */
void ovn_inventory_add(struct ovn_inventory *inventory, enum ovn_table table, const json_t *rows);
void ovn_inventory_complete(struct ovn_inventory *inventory);
void ovn_inventory_clear(struct ovn_inventory *inventory);

/* The operations that read the listed rows of a network. */
json_t *ovn_inventory_select(const struct ovn_inventory *inventory, int64_t network);

enum ovn_listing {
    LISTING_CURRENT,  /* no transaction has changed the network since the inventory */
    LISTING_OUTDATED, /* the network may have other rows now */
    LISTING_UNFENCED, /* it had no address sets; only the fence of a transaction shows whether it still has none */
};
/* Whether the rows that ovn_inventory_select() has read are all rows of the network. */
enum ovn_listing ovn_inventory_check(const struct ovn_inventory *inventory, int64_t network,
                                     const struct ovn_stored *stored);

#endif
