/* Keeps computers outside the cluster from the private addresses of a bridge or overlay with NAT; see
 * docs/design/private-networks.md. Unless noted, the caller holds the lock of the host's networks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_INBOUND_H
#define COVEY_SERVER_AGENT_NETWORK_INBOUND_H

#include "firewall.h"

/* The numbers outlive the daemon, so they never change. */
enum device_group {
    GROUP_PLAIN_BRIDGE = 0x636f7600, /* it has no subnet, so it is a piece of someone else's network */
    GROUP_BRIDGE,
    GROUP_EXEMPTING_BRIDGE,
    GROUP_EXEMPT_PORT,
};

/* The table of a NIC gives this priority to the packets for its announced routes, which opens private addresses too. */
#define INBOUND_ANNOUNCED_PRIORITY "c0fd:0"

/* Creates the bridge's link if it is missing, and puts it into the device group by which the rules of all networks know
 * it. The ports of a bridge that an earlier release has set up become exempt. */
int inbound__prepare_bridge(const struct network *network, struct error *err);

/* Appends the chain that decides about packets for private addresses, if the network has any. */
void inbound__add_chain(const struct network *network, const struct acl_target *acls, struct buf *out);
/* Appends the rules that lead the packets of a family, "ipv4" or "ipv6", to that chain. */
void inbound__add_jumps(const struct network *network, const char *family, struct buf *input, struct buf *forward);
/* Appends the chain that limits an exemption to its ports to the body of the bridge table, if it needs one. */
void inbound__add_bridge_chain(const struct network *network, struct buf *out);
/* Appends a match for packets that are forwarded to any other interface than a managed bridge. */
void inbound__add_leaving_match(struct buf *out);

/* Returns a new object that maps each exempt port of this host, except the tunnels of overlays, to its network. Any
 * thread; needs no lock. */
json_t *inbound_list_exempt_ports(const struct host *host);

#endif
