/* What each kind of condition says about the objects that it involves: what it shows to be broken, and what it can
 * follow from. No kind names another one. A condition is the effect of one that breaks what it needs. Pure. */
#ifndef COVEY_SERVER_HA_INCIDENTS_TRAITS_H
#define COVEY_SERVER_HA_INCIDENTS_TRAITS_H

#include "server/model/conditions.h"

/* What can be broken, as bits. */
enum resource {
    /* Of a pool on a member: */
    POOL_DISKS = 1 << 0,
    POOL_DATA = 1 << 1,
    POOL_SERVICE = 1 << 2, /* it can be opened and written */
    /* Of a member: */
    HOST_DISKS = 1 << 3,
    HOST_SPACE = 1 << 4, /* in its state directory */
    HOST_FIREWALL = 1 << 5,
    HOST_OVN = 1 << 6,
    HOST_FITNESS = 1 << 7, /* for the instances of other members */
    /* Others: */
    NETWORK_SERVICE = 1 << 8, /* on a member */
    NETWORK_PATHS = 1 << 9,   /* between the members */
    TARGET_SERVICE = 1 << 10,
    INSTANCE_SERVICE = 1 << 11,
    INSTANCE_REPLICAS = 1 << 12,
};

/* Which absent member can be the cause of a condition that names no culprit. */
enum reliance {
    ON_NO_MEMBER,
    ON_OWN_MEMBER, /* it is about that member's absence, failover or restore */
    ON_OWN_DAEMON, /* its member, or that of its instance, if that does not answer */
    ON_NAMED_PEER, /* likewise, or any absent member among its peers */
    ON_ANY_PEER,   /* any member that has left before it began */
    ON_VOTERS,     /* likewise, unless that member is only evacuated */
    ON_TRAFFIC,    /* likewise, and only if it begins at about the same time */
};

enum trait {
    BREAKS_IF_ESCALATED = 1 << 0, /* its mildest form has no effects */
    BREAKS_IF_BLAMED = 1 << 1,    /* it has effects only if it names a culprit, which is then what is broken */
    KEEPS_FIX = 1 << 2,           /* it lasts when its cause is removed, so its fix is a step of any incident */
    PER_POOL_PART = 1 << 3,       /* each member's part of a local pool is a cause of its own */
    PART_IS_ADDRESS = 1 << 4,     /* its part begins with the published address that fails */
};

struct traits {
    enum warning_kind kind;
    unsigned breaks, needs; /* of enum resource */
    enum reliance relies;
    unsigned flags;    /* of enum trait */
    const char *title; /* if the kind's name does not fit all its stages */
};

/* A condition can only be the effect of one whose traits have a lower address. A kind that needs and breaks nothing,
 * or that this version does not know, gets empty traits. */
const struct traits *traits__of(enum warning_kind kind);

#endif
