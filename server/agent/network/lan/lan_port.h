/* The port through which a member probes a LAN and answers probes. It is a veth pair like that of a container, whose
 * other end is in a network namespace of the daemon. The host's own IP stack therefore never joins a VLAN, and the
 * ports disappear with the daemon. The caller holds the lock of the networks. Blocks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_LAN_PORT_H
#define COVEY_SERVER_AGENT_NETWORK_LAN_PORT_H

#include "lans.h"
#include "server/agent/network/neighbor_frames.h"

#include <net/if.h>

struct lan_port {
    char name[IF_NAMESIZE]; /* of both ends; empty without a port */
    struct neighbor_link link;
    bool forwards; /* the bridge has let it pass frames */
};

struct lan_port_plan {
    const char *network, *bridge;
    const char *vlan; /* may be NULL */
    int64_t mtu;
    uint8_t hwaddr[MAC_BYTES];
};

/* Every member derives the MAC address of every other's port, so nothing needs to be distributed. */
void lan_port_hwaddr(const char *network, const struct lan_member *member, uint8_t out[MAC_BYTES]);
int lan_port_create(struct lan_port *port, const struct lan_port_plan *plan, struct error *err);
/* Does nothing without a port. */
int lan_port_delete(struct lan_port *port, struct error *err);
/* False while the spanning tree protocol holds back a new port. */
bool lan_port_forwards(struct lan_port *port);
/* The packet socket of all ports. It stays open once a port has been created. */
int lan_port_socket(void);
/* Discards the frames that have arrived since the last round. */
void lan_port_drain(void);

#endif
