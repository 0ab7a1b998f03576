/* The items of the key bridge.external_interfaces: NAME, or NAME/PARENT/VLAN for a VLAN interface. Pure. */
#ifndef COVEY_SERVER_MODEL_BRIDGE_PORTS_H
#define COVEY_SERVER_MODEL_BRIDGE_PORTS_H

#include "server/model/network_rules.h"

struct bridge_port {
    char name[NETWORK_NAME_MAX + 1], parent[NETWORK_NAME_MAX + 1];
    int vlan; /* 0, with an empty parent, for the short form */
};

/* Also refuses a VLAN whose name occurs again in the list. */
bool bridge_ports_valid(const char *list);
/* Parses the next item of a valid list, which may be NULL, and advances *at. Returns false at the end. */
bool bridge_ports_next(const char **at, struct bridge_port *out);

#endif
