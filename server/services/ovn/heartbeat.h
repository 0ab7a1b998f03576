/* Finds out whether OVN passes changes on. The leader increments NB_Global.nb_cfg. ovn-northd copies that number to the
 * southbound database and confirms it in NB_Global.sb_cfg, and each ovn-controller records it in its integration
 * bridge. No function blocks. */
#ifndef COVEY_SERVER_SERVICES_OVN_HEARTBEAT_H
#define COVEY_SERVER_SERVICES_OVN_HEARTBEAT_H

#include "server/model/conditions.h"

enum { OVN_NORTHBOUND, OVN_SOUTHBOUND, OVN_DATABASES };

/* A part of the advice when the southbound database does not answer. */
#define OVN_SOUTHBOUND_FIX                                                                                             \
    "Run \"systemctl start ovn-ovsdb-server-sb ovn-northd\" on the hosts of OVN's databases, and check that the "      \
    "members can reach them. If the database has only one host and was created again, repeat the installation's "      \
    "\"ovn-sbctl set-connection\" there."

struct ovn_heartbeat {
    int64_t delivered; /* the number that the southbound database has; 0 if it is unknown */
    bool stalled;
    struct condition condition;   /* if it is stalled */
    const char *southbound_error; /* why that database does not answer; NULL if it does, or was not contacted */
    struct condition server_faults[OVN_DATABASES];
    size_t server_fault_count;
    bool knows_stall, knows_servers; /* there have been enough readings to confirm a fault, or to rule it out */
};

/* Takes a reading in the background, and sends the next number if one is due. `southbound` is the address that a member
 * uses. `members_lag` says that a member is behind, which an outage of that database would explain. */
void ovn_heartbeat_check(const char *southbound, bool members_lag);
/* Forgets the readings, when OVN is no longer used. */
void ovn_heartbeat_reset(void);
/* The outcome of the last reading in this member's present leadership. Its texts are in `arena`. */
struct ovn_heartbeat ovn_heartbeat_last(struct arena *arena);

#endif
