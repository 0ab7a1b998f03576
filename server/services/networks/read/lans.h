/* Which physical networks are LANs, according to their members; see docs/design/lan.md. Runs inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_READ_LANS_H
#define COVEY_SERVER_SERVICES_NETWORKS_READ_LANS_H

#include "server/services/networks/networks.h"

/* Whether the network's parent is a bridge on any member. `network` may be empty. */
int lans_contain(struct sql *sql, const struct stored_network *network, bool *out, struct error *err);
/* Refuses a LAN that a restricted project does not name. Also call it before a start, because a stored NIC may be
 * older than the network's bridge. */
int lans_check_access(struct sql *sql, int64_t project, const struct device_settings *nic, struct arena *arena,
                      struct error *err);
/* Finds the LAN that corresponds to a bridge and a VLAN of another system, among those that the project may use.
 * `vlan` is 0 for untagged frames. With `any_bridge`, the only LAN with that VLAN also counts. *out is NULL without a
 * match. */
struct lan_wish {
    const char *bridge;
    int64_t vlan;
    bool any_bridge;
};
int lans_find(struct sql *sql, int64_t project, struct lan_wish wish, const char **out, struct arena *arena,
              struct error *err);

#endif
