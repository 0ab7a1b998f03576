/* Checks each server of a clustered OVN database. A connection needs only one of them, so it shows neither that the
 * others are lost nor that one has founded a cluster of its own. */
#ifndef COVEY_SERVER_SERVICES_OVN_SERVERS_H
#define COVEY_SERVER_SERVICES_OVN_SERVERS_H

#include "server/lib/ovsdb/ovsdb.h"
#include "server/model/conditions.h"
#include "stall.h"

/* What is known about the servers of one database. Zero-initialize it. */
struct ovn_servers {
    struct ovn_stall loss; /* a server that only restarts is not reported */
    bool is_split, is_pair;
    char cause[ERROR_TEXT_MAX]; /* "" if the last check has found no fault */
};

/* Asks the servers, unless the target has only one. `name` is "northbound" or "southbound". Blocks. */
void ovn_servers_check(struct ovn_servers *servers, const struct ovsdb_target *target, const char *name,
                       struct arena *arena);
/* Returns whether there is a fault to report, and then sets *out. Its cause is in `arena`. */
bool ovn_servers_describe(const struct ovn_servers *servers, const char *name, struct arena *arena,
                          struct condition *out);

#endif
