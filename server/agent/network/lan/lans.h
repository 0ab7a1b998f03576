/* The LANs of this host: the physical networks whose parent is a Linux bridge. Their NICs are ports of that bridge. See
 * docs/design/lan.md. Any thread; the functions take the lock of the networks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_LANS_H
#define COVEY_SERVER_AGENT_NETWORK_LANS_H

#include "covey/internal/v1/overlay.pb-c.h"
#include "proto/core/core.h"

struct host;

/* The VLANs of a NIC's port, as the options of a bridged NIC; NULL if they are not set. */
struct lan_vlans {
    const char *untagged, *tagged;
    bool filtered;    /* the bridge filters VLANs */
    bool exceeds_mtu; /* the network's `mtu` is larger than the bridge's */
};
/* Returns false unless the network gives bridged NICs on this host. */
bool lans__find_vlans(struct host *host, const char *network, struct arena *arena, struct lan_vlans *out);

struct lan_member {
    uint64_t id;
    const char *name, *address;
    bool own, online;
    const Covey__Internal__V1__HostLans *lans; /* the answer to `ask`, or NULL */
};

/* What the LANs need from the cluster. Only `ask` may block. */
struct lan_cluster {
    size_t (*list_members)(struct arena *arena, struct lan_member **out);
    void (*ask)(struct lan_member *members, size_t count, struct arena *arena); /* calls ListLans */
    void (*changed)(void); /* a network has become a LAN or ceased to be one, without a request of the leader */
};
void lans__register_cluster(const struct lan_cluster *cluster); /* at startup; `cluster` has static storage */
void lans__bind(struct host *host);

#endif
