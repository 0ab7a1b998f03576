/* Shared by the ovn_*.c files, and by networks.c, which calls them when networks change. See ovn.h. */
#ifndef COVEY_SERVER_AGENT_NETWORK_OVN_PRIVATE_H
#define COVEY_SERVER_AGENT_NETWORK_OVN_PRIVATE_H

#include "covey/internal/v1/ovn.pb-c.h"
#include "ovn.h"
#include "server/agent/network/network_private.h"
#include "server/lib/ovsdb/ovsdb.h"
#include "server/lib/ovsdb/ovsdb_values.h"

#define OVN_RUNDIR "/var/run/ovn"

/* ---- ovn_switch.c ---- */

/* A connection to this host's Open vSwitch, with what it had when the connection was made. */
struct local_switch {
    struct ovsdb *db;
    json_t *results;            /* owns the next two */
    const json_t *external_ids; /* of the switch */
    const json_t *bridges;      /* rows with _uuid, name, datapath_type and external_ids */
    json_int_t next_cfg;        /* counts the changes; includes those made through this connection */
};

/* $variable/name, or fallback/name. The caller frees it. */
char *ovs__path(const char *variable, const char *fallback, const char *name);
/* Turns any error into FAILED_PRECONDITION. To the leader, UNAVAILABLE or NOT_FOUND would describe the member or the
 * instance instead of the switch. */
int ovs__as_host_problem(int status, struct error *err);
/* NOT_FOUND if Open vSwitch is not running. Close the switch after a failure too. */
int ovs__open(struct local_switch *sw, struct error *err);
void ovs__close(struct local_switch *sw);
/* The check of ovn__check_host(), which here fails with NOT_FOUND. */
int ovs__check(const struct local_switch *sw, const char *integration_bridge, struct error *err);
const json_t *ovs__find_bridge(const struct local_switch *sw, const char *name); /* NULL if there is none */
/* Whether the bridge uses the userspace datapath instead of the kernel's. */
bool ovs__is_userspace(const json_t *bridge);
/* A value in a row's external_ids; "" if it has none. */
const char *ovs__external_id(const json_t *row, const char *key);
/* ovsdb_transact(), except that every error is FAILED_PRECONDITION. */
int ovs__transact(struct local_switch *sw, json_t *operations, json_t **results, struct error *err);
/* Runs the operations, which it takes, and counts them as a change. */
int ovs__commit(struct local_switch *sw, json_t *operations, struct error *err);
/* Waits until ovs-vswitchd has applied the changes up to sw->next_cfg. Returns at once if it is not running. */
int ovs__wait(struct local_switch *sw, struct error *err);
/* Waits until the datapath has an interface that exists on the host, and ensures that adding it has not taken it down.
 * `integration` is the row of the integration bridge. Does not wait if ovs-vswitchd is not running. */
int ovs__confirm_interface(struct local_switch *sw, const json_t *integration, const char *name, struct error *err);
/* Whether the bridge has a port of this name that its datapath uses. */
bool ovs__has_working_port(struct local_switch *sw, const char *bridge, const char *name);
/* Removes the port from the bridge if it is there, and adds it again, so that ovs-vswitchd reopens its interface. */
int ovs__replug(struct local_switch *sw, const char *bridge, const char *name, struct error *err);
/* Appends the insertion of a port, with the uuid-name `row_name`, and of its one interface. Takes the interface's row
 * and the port's `external_ids`, which may be NULL. */
void ovs__insert_port(json_t *operations, const char *row_name, json_t *interface, json_t *external_ids);

/* ---- ovn_links.c ---- */

/* Applies ovn__port_sysctls to an interface. */
int ovn__isolate_link(const char *name, struct error *err);
/* Whether they are still in effect. An interface loses them when it is created again, or visits another namespace. */
bool ovn__is_isolated(const char *name);
/* Gives these sysctls the values of a new interface again. */
void ovn__release_link(const char *name);
/* The userspace datapath computes no checksums, so whatever sends into it must not offload them. Turns offloading off
 * at the peer of the veth `name`. The peer is in the network namespace of `pid`, or with 0 in the host's. */
int ovn__disable_peer_offload(const char *name, int64_t pid, struct error *err);
/* The MTU of the interface with this address; 0 if there is none. */
int64_t ovn__mtu_of_address(const struct subnet *address);

/* ---- ovn_ports.c ---- */

/* Removes this daemon's ports whose interfaces no longer exist. */
int ovn__remove_stale_ports(struct host *host, struct error *err);

/* ---- ovn_uplinks.c: call these with the lock of the networks ---- */

/* A new object whose keys are the networks in the stored list; NULL without a list. */
json_t *ovn__list_uplinks(const struct host *host);
/* The name of the bridge that Open vSwitch gets for an uplink. */
const char *ovn__uplink_bridge(const char *network, struct arena *arena);
/* Stores the list of uplinks, and applies it. */
int ovn__set_uplinks(struct host *host, const Covey__Internal__V1__SetUplinksRequest *request, struct error *err);
/* Makes Open vSwitch match the stored list and the uplinks' current configuration. */
int ovn__apply_uplinks(struct host *host, struct error *err);
/* Call after a network has been applied or removed. Does nothing unless it is an uplink. Repeats what fails later. */
void ovn__follow_network(struct host *host, const char *name);

/* ---- ovn_acl_log.c ---- */

int ovn__read_acl_log(const Covey__Internal__V1__ReadAclLogRequest *request, struct arena *arena,
                      Covey__Internal__V1__AclLogPage *out, struct error *err);

/* ---- ovn_service.c ---- */

void ovn__bind(struct host *host);
/* Has the watcher of the networks call ovn__repair() after a pause. Needs no lock. */
void ovn__repair_later(struct host *host);
/* With the lock of the networks: applies the uplinks and removes stale ports, if that is due. It is due at startup.
 * Returns the milliseconds until it is due again, or -1. */
int64_t ovn__repair(struct host *host);

#endif
