/* Keeps the instances of isolated projects to their own addresses, and away from other projects and the members; see
 * docs/design/isolation.md. All functions may block. */
#ifndef COVEY_SERVER_AGENT_NETWORK_ISOLATION_H
#define COVEY_SERVER_AGENT_NETWORK_ISOLATION_H

#include "server/agent/network/networks.h"

struct known_nic;
struct network;
struct networks;

/* ---- for NICs; any thread ---- */

struct bridge_nic {
    const char *key; /* of its instance */
    const char *port, *network, *hwaddr;
    const char *ipv4, *ipv6; /* may be empty */
    const char *routes;      /* separated by commas */
    bool confined;           /* otherwise it is only a destination for its project */
};

/* Call for every bridged NIC, before its port carries a packet. Does nothing unless the network has a subnet. */
int isolation__set_port(struct host *host, const struct bridge_nic *given, struct error *err);
/* Call after the port is gone. Does nothing if its name is another instance's by now. */
void isolation__remove_port(struct host *host, const char *key, const char *port);
/* Whether the port belongs to an isolated project, but has been there since before that. */
bool isolation__is_waiting(struct host *host, const char *port);

/* ---- for the networks; their lock is held ---- */

/* Reads the files, and then sets up the tables. Call it after the networks have been restored. */
void isolation__open(struct networks *all, const char *state_dir);
/* Leaves the tables in place. */
void isolation__close(struct networks *all);

int isolation__set_policy(struct networks *all, const Covey__Internal__V1__IsolationPolicy *policy, struct error *err);

/* Both change only the records. `old` or `nic` may be NULL. The second compares all NICs that the overlay knows. */
void isolation__change_overlay_nic(const struct network *overlay, const struct known_nic *old,
                                   const struct known_nic *nic);
void isolation__follow_overlay(const struct network *overlay);
/* Drops the records of overlays that no longer exist. */
void isolation__follow_networks(const struct networks *all);

/* Makes the tables match the records, the policy and the networks. A failure is also a condition. */
int isolation__apply(const struct networks *all, struct error *err);
/* Applies what has failed before. With `verify`, it also restores a table that has lost its rules. */
void isolation__repair(const struct networks *all, bool verify);

#endif
