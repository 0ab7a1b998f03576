/* Chooses the member for an instance, and records why each other member was not chosen. docs/guide/placement.md
 * describes the rules between instances. Pure. */
#ifndef COVEY_SERVER_PLACEMENT_PLACEMENT_H
#define COVEY_SERVER_PLACEMENT_PLACEMENT_H

#include "fit.h"
#include "server/core/base/settings.h"

enum placement_mode { PLACEMENT_ALL, PLACEMENT_GROUP, PLACEMENT_MANUAL }; /* scheduler.instance */

/* These numbers are stored and never change. */
enum placement_verdict {
    VERDICT_CHOSEN = 0,
    /* The member could have taken the instance, but: */
    VERDICT_APART = 1,      /* another member has more instances of its affinity group */
    VERDICT_CROWDED = 2,    /* more instances of its anti-affinity group are near */
    VERDICT_BUSIER = 3,     /* the member has more instances */
    VERDICT_EQUAL = 4,      /* it was another member's turn */
    VERDICT_NOT_NAMED = 5,  /* the user or the scriptlet named another member */
    VERDICT_NAMESAKE = 6,   /* like VERDICT_NAME_TAKEN, but the member is the last resort */
    VERDICT_EMULATES = 7,   /* another member has KVM */
    VERDICT_FULLER = 8,     /* virtual machines have a larger share of its memory */
    VERDICT_LESS_FIT = 9,   /* its pool is almost full, or it is not known to have what the devices need */
    VERDICT_PORT_USED = 10, /* like VERDICT_PORT_TAKEN, but the member is the last resort */
    VERDICT_REFUSED = 20,   /* from here on, the member may not take the instance */
    VERDICT_PENDING = VERDICT_REFUSED,
    VERDICT_EVACUATED = 21,
    VERDICT_OFFLINE = 22,
    VERDICT_MANUAL = 23,     /* scheduler.instance=manual */
    VERDICT_GROUP_ONLY = 24, /* scheduler.instance=group, and no group was requested */
    VERDICT_OTHER_GROUP = 25,
    VERDICT_PROJECT = 26, /* restricted.cluster.groups of the project */
    VERDICT_ARCHITECTURE = 27,
    VERDICT_HOLDER = 28,     /* the instance is to leave this member */
    VERDICT_SPREAD = 29,     /* placement.spread.strict */
    VERDICT_TOGETHER = 30,   /* placement.together.strict */
    VERDICT_VOLUME = 31,     /* a volume that the instance attaches is elsewhere */
    VERDICT_NAME_TAKEN = 32, /* another instance has its DNS name in one of its networks there */
    VERDICT_NO_REPLICA = 33,
    VERDICT_OLD_REPLICA = 34, /* another suitable member has a newer one */
    VERDICT_START_FAILED = 35,
    VERDICT_VOLUME_TAKEN = 36, /* a volume there has the name of one that follows the instance */
    VERDICT_NO_MACHINES = 37,  /* it cannot run virtual machines */
    VERDICT_TOO_SMALL = 38,    /* the machine needs more memory than the host has */
    VERDICT_MEMORY_TAKEN = 39, /* or more than the running machines leave */
    VERDICT_PORT_TAKEN = 40,   /* a forward or another project there has a port of the instance's proxy devices */
    VERDICT_UNFIT = 41,        /* it lacks the source of a device, or a pool or network does not work there */
    VERDICT_UNREPORTED = 42,   /* see placement_wish.needs_parents */
};

struct placement_member {
    uint64_t id;
    const char *name;
    int64_t state; /* enum member_state */
    bool online;
    bool lost; /* not answering at the moment, so chosen last */
    enum placement_mode mode;
    bool in_group;                   /* belongs to the requested group, if there is one */
    bool project_may;                /* the project's restrictions allow it */
    bool holds;                      /* has the instance, which is to leave it */
    const char *lacks;               /* an attached volume that the member does not have, or NULL */
    const char *volume_taken;        /* a volume that follows the instance, and whose name is taken there, or NULL */
    bool name_taken;                 /* one of the instance's networks there has an instance of the same name */
    bool port_taken;                 /* see VERDICT_PORT_TAKEN */
    enum placement_verdict excluded; /* the caller's own reason to refuse the member, or 0 */
    const char *architecture;
    int64_t domain;    /* its failure domain */
    int64_t instances; /* including those being created on it or moved to it */
    struct placement_machines machines;
    const struct host_facts *facts; /* this and the next: see struct fit_host */
    struct need_state *states;

    /* set by placement_relate() */
    uint32_t companions; /* instances of the affinity group on this member */
    uint32_t crowd;      /* instances in this failure domain that should be in another domain */
    uint32_t neighbours; /* instances of the anti-affinity group on this member */
    bool spread_forbids, together_forbids;
    const char *peer; /* an instance whose rule forbids this member */

    /* set by placement_choose() */
    struct fit fit; /* also for a member that another rule refuses */
    enum placement_verdict verdict;
};

/* `members` are sorted by ID. Returns NULL for an unknown one. */
struct placement_member *placement_find_member(struct placement_member *members, size_t count, uint64_t id);

/* ---- rules between instances of a project ---- */

enum placement_distance { DISTANCE_NONE, DISTANCE_MEMBER, DISTANCE_DOMAIN }; /* placement.spread */

struct placement_rules {
    enum placement_distance spread;
    const char *among; /* placement.spread.among, "" when not set */
    bool spread_strict;
    const char *together; /* NULL when not set */
    bool together_strict;
};
struct placement_peer {
    int64_t instance;
    const char *name;
    uint64_t member; /* where it is, or is being moved to */
    bool expected;   /* it is not there yet */
    struct placement_rules rules;
};

void placement_rules_read(const struct settings *expanded, struct placement_rules *out);
bool placement_rules_any(const struct placement_rules *rules);
/* Applies the rules between an instance and the others of its project to the members. `peers` must not contain the
 * instance itself. */
void placement_relate(struct placement_member *members, size_t count, const struct placement_rules *rules,
                      const struct placement_peer *peers, size_t peer_count);

/* ---- the choice ---- */

struct placement_wish {
    bool group;          /* a cluster group was requested */
    bool needs_name;     /* a member on which the name is taken is refused, instead of being chosen last */
    bool needs_parents;  /* a member is refused unless it has reported the host interfaces of the NICs */
    bool waives_sources; /* a member that lacks the source of a device is not refused */
    bool waives_faults;  /* nor is one whose pool is full, or that is not on the LAN */
    struct fit_instance instance;
    uint64_t named; /* the scriptlet's choice, or 0 */
    uint64_t last;  /* the member chosen last, or 0; equal members take turns */
};

/* "" and NULL mean "all". Returns -1 for an unknown value. */
int placement_mode_parse(const char *text, enum placement_mode *out);
/* Chooses the named member if it may take the instance. If none is named, prefers members on which the name is free,
 * then those that answer, then the most companions, then the fewest anti-affinity conflicts, then the best answer
 * of fit_check(). For a virtual machine it then prefers KVM and the smallest share of assigned memory.
 * Last come the fewest instances. Gives every member a verdict. Returns 0 if there is no choice. */
uint64_t placement_choose(struct placement_member *members, size_t count, const struct placement_wish *wish);

#endif
