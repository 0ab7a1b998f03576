/* Decides which of two groups of members that cannot reach each other has left a LAN. Pure. */
#ifndef COVEY_SERVER_AGENT_NETWORK_LAN_RULES_H
#define COVEY_SERVER_AGENT_NETWORK_LAN_RULES_H

#include "proto/core/core.h"

/* A member and the peers that answer its probes. */
struct lan_group {
    size_t size; /* 0 if the member has not probed */
    uint64_t lowest_member;
    bool has_uplink; /* false also while the member is known to be cut off */
};

/* A member's standing is the highest that a comparison with any silent peer gives. */
enum lan_standing {
    STANDING_UNKNOWN,
    STANDING_CONNECTED,
    STANDING_TIED,          /* nothing tells which group is wrong, and the other reports that */
    STANDING_TIED_REPORTED, /* the same, but this group reports it */
    STANDING_CUT_OFF,
};

enum lan_standing lan_compare_groups(struct lan_group own, struct lan_group other);

#endif
