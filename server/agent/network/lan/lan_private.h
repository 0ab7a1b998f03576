/* Shared by the files of LANs. The functions need the lock of the networks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_LAN_PRIVATE_H
#define COVEY_SERVER_AGENT_NETWORK_LAN_PRIVATE_H

#include "lan_port.h"
#include "lan_rules.h"
#include "lans.h"
#include "server/agent/network/paths.h"

enum bridge_fault { BRIDGE_USABLE, BRIDGE_MISSING, BRIDGE_DOWN, BRIDGE_WITHOUT_VLANS, BRIDGE_SMALL_MTU };

/* What the kernel says about a network's parent. */
struct lan_parent {
    char name[IF_NAMESIZE];
    bool is_lan, filters_vlans;
    enum bridge_fault fault;
    int64_t index, mtu;
};

/* The driver's state of every physical network. */
struct lan {
    struct lan_parent parent;
    bool recorded; /* the leader has been told that it is a LAN */

    struct lan_port port;
    bool port_failed; /* and that has been logged */
    struct path_state paths;
    struct lan_group group;      /* after the last round; its size is 0 if this member could not probe */
    bool comparison_due;         /* the group is no majority */
    enum lan_standing suspected; /* the result of the last comparison, which the next must confirm */
    enum lan_standing standing;
};

/* ---- lans.c ---- */
/* The driver's functions; see driver.h. */
int lan__apply(struct network *now, const struct network *before, struct error *err);
int lan__remove(struct network *network, struct error *err);
void lan__free(void *state);
const char *lan__find_loss(const struct network *network, const struct host_links *links);

const struct lan_cluster *lan__cluster(void); /* NULL until it is registered */
/* Returns NULL unless the network is a LAN. */
struct lan *lan__find(const struct network *network);
/* Whether a connected port of the bridge belongs to no instance, and passes the network's VLAN. */
bool lan__has_uplink(const struct network *network);

#endif
