/* Makes OVN's northbound database match the cluster database. Runs on the leader; see docs/design/ovn.md.
 *
 * A transaction that changes something of an OVN network marks it with one of the *_changed functions. These never
 * block or fail, and a mark for something that did not change, or is no OVN network, is harmless. A background thread
 * applies the marks after the commit, and repeats what fails. */
#ifndef COVEY_SERVER_SERVICES_OVN_OVN_H
#define COVEY_SERVER_SERVICES_OVN_OVN_H

#include "server/cluster/noun.h"

extern const struct noun ovn_noun;

/* ---- marks: call these in the transaction, if there is one ---- */

/* The network was created, changed or deleted, or one of its forwards, load balancers or peers. Its peers follow by
 * themselves, also when it stops being their peer. */
void ovn_network_changed(int64_t network);
/* A NIC's row in networks_addresses was inserted, changed or deleted. */
void ovn_nic_changed(int64_t network, int64_t address_row);
/* An ACL of the project was changed, renamed or deleted. */
void ovn_acls_changed(int64_t project);
/* The configuration of a network that may be an uplink was changed. */
void ovn_uplink_changed(int64_t uplink);

/* ---- these block, and must not be called in a transaction ---- */

/* Waits until OVN has the changes of a network that were committed before the call. UNAVAILABLE if OVN cannot be
 * reached or refuses them; they are then applied later. Needs no OVN if no change is waiting. */
int ovn_wait(int64_t network, struct error *err);
/* The same with a short time limit, for starts, deletions and changes of NICs. */
int ovn_wait_briefly(int64_t network, struct error *err);
/* Call before a network is created: UNAVAILABLE, with the reason, if the northbound database cannot be used. */
int ovn_check_available(struct error *err);
/* Call after a network was created or has a new uplink, and before ovn_wait(). If it is the first on its uplink, the
 * members connect that. Fails if members that could be gateways have Open vSwitch, but none of them could connect. */
int ovn_connect_uplinks(int64_t network, struct error *err);
/* The host name of the chassis that is the network's gateway now; "" if there is none. */
int ovn_active_chassis(int64_t network, struct arena *arena, const char **out, struct error *err);

#endif
