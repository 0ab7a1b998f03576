/* The rows that a network should have in OVN's northbound database, and the operations that bring the database there.
 * Pure.
 *
 * Each row has the cluster's UUID, the network's ID and a key in its external_ids. Rows without them are never changed,
 * and neither are references to such rows, or columns that a wanted row does not name. */
#ifndef COVEY_SERVER_SERVICES_OVN_ROWS_H
#define COVEY_SERVER_SERVICES_OVN_ROWS_H

#include "proto/core/core.h"

#include <jansson.h>

enum ovn_table {
    OVN_ROUTER,
    OVN_ROUTER_PORT,
    OVN_ROUTE,
    OVN_POLICY,
    OVN_NAT,
    OVN_SWITCH,
    OVN_SWITCH_PORT,
    OVN_DHCP,
    OVN_DNS,
    OVN_PORT_GROUP,
    OVN_ACL,
    OVN_ADDRESS_SET,
    OVN_BALANCER,
    OVN_HEALTH_CHECK,
    OVN_CHASSIS_GROUP,
    OVN_CHASSIS,
    OVN_TABLE_COUNT,
};

enum {
    OVN_SCOPE_NICS_MAX = 32, /* with more changed NICs, the whole network is compared */
    OVN_FENCE_BYTES = 17,
};

/* What one transaction compares. */
struct ovn_scope {
    const char *cluster;
    int64_t network;
    const int64_t *nics; /* rows of networks_addresses; without any, the scope is the whole network */
    size_t nic_count;
};

/* ---- wanted rows ---- */

struct ovn_rows {
    json_t *tables[OVN_TABLE_COUNT]; /* key -> {"columns": {…}, "links": {column: {key: true}}, "nic": ID} */
    int64_t nic;                     /* owns the rows that are added now; 0 = the network */
};

void ovn_rows_init(struct ovn_rows *rows);
void ovn_rows_clear(struct ovn_rows *rows);
/* Takes over `columns`, which has no references to other rows. Rows of one key must always name the same columns. */
void ovn_rows_add(struct ovn_rows *rows, enum ovn_table table, const char *key, json_t *columns);
/* The columns of an added row, or NULL. */
json_t *ovn_rows_get(const struct ovn_rows *rows, enum ovn_table table, const char *key);
/* Makes a column of the row `key` refer to the row `target`. Either may be added later, or be outside the scope. */
void ovn_rows_link(struct ovn_rows *rows, enum ovn_table table, const char *key, const char *column,
                   const char *target);

/* ---- stored rows ---- */

struct ovn_stored {
    json_t *tables[OVN_TABLE_COUNT]; /* UUID -> row */
};

/* The operations that read a scope. The server scans the tables for them. */
json_t *ovn_select_scope(const struct ovn_scope *scope);
/* One operation each: the UUIDs and external_ids of a cluster's rows in a table, and one complete row. */
json_t *ovn_select_table(const char *cluster, enum ovn_table table);
json_t *ovn_select_row(enum ovn_table table, const char *uuid);
void ovn_stored_init(struct ovn_stored *stored, const json_t *selects, const json_t *results);
void ovn_stored_clear(struct ovn_stored *stored);
/* The key of a stored row; "" if it has none. */
const char *ovn_stored_key(const json_t *row);
/* The ID of its network; 0 if it has none. */
int64_t ovn_stored_network(const json_t *row);
/* The value in an address set that every transaction on its network replaces; "" in a new one. */
const char *ovn_stored_fence(const json_t *row);

/* The operations that turn `stored` into `wanted`: an empty array if they are equal. The transaction aborts if another
 * one of this kind has changed the network since `stored` was read. Returns NULL if the scope is too narrow, because
 * its NICs need rows of the network that do not exist. */
json_t *ovn_rows_difference(const struct ovn_scope *scope, const struct ovn_stored *stored,
                            const struct ovn_rows *wanted);

#endif
