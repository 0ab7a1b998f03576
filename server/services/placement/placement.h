/*
 * Which member an instance goes to, and why no other one (spec/placement.md 4; docs/guide/placement.md for the rules
 * between instances). Pure.
 */
#ifndef COVEY_SERVER_PLACEMENT_PLACEMENT_H
#define COVEY_SERVER_PLACEMENT_PLACEMENT_H

#include "server/core/base/settings.h"

enum placement_mode { PLACEMENT_ALL, PLACEMENT_GROUP, PLACEMENT_MANUAL }; /* scheduler.instance */

/* Stored: numbers never change. */
enum placement_verdict {
    VERDICT_CHOSEN = 0,
    /* It could have taken the instance, but */
    VERDICT_APART = 1,     /* another one has more of the instances that it wants to be with */
    VERDICT_CROWDED = 2,   /* here are more of those that it keeps away from */
    VERDICT_BUSIER = 3,    /* it has more instances */
    VERDICT_EQUAL = 4,     /* it was another one's turn */
    VERDICT_NOT_NAMED = 5, /* the user or the scriptlet named another one */
    VERDICT_REFUSED = 20,  /* from here on: it may not take it */
    VERDICT_PENDING = VERDICT_REFUSED,
    VERDICT_EVACUATED = 21,
    VERDICT_OFFLINE = 22,
    VERDICT_MANUAL = 23,     /* scheduler.instance=manual */
    VERDICT_GROUP_ONLY = 24, /* scheduler.instance=group, and no group was asked for */
    VERDICT_OTHER_GROUP = 25,
    VERDICT_PROJECT = 26, /* restricted.cluster.groups of the project */
    VERDICT_ARCHITECTURE = 27,
    VERDICT_HOLDER = 28,   /* the instance is there and is to leave */
    VERDICT_SPREAD = 29,   /* placement.spread.strict */
    VERDICT_TOGETHER = 30, /* placement.together.strict */
    VERDICT_VOLUME = 31,   /* a volume that the instance attaches is elsewhere */
};

struct placement_member {
    uint64_t id;
    const char *name;
    int64_t state; /* enum member_state */
    bool online;
    bool lost; /* does not answer at the moment: comes last */
    enum placement_mode mode;
    bool in_group;     /* of the requested group, if there is one */
    bool project_may;  /* the project's restrictions allow it */
    bool holds;        /* the instance, which is to leave it */
    const char *lacks; /* a volume that the instance attaches; NULL: none */
    const char *architecture;
    int64_t domain;    /* its failure domain */
    int64_t instances; /* on it, with those that operations are making there or moving there */

    /* by placement_relate() */
    uint32_t companions; /* instances here that it wants to be with */
    uint32_t crowd;      /* in its failure domain: those that it keeps out of its own domain */
    uint32_t neighbours; /* here: those that it keeps away from */
    bool spread_forbids, together_forbids;
    const char *peer; /* an instance that forbids it */

    enum placement_verdict verdict; /* by placement_choose() */
};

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
    struct placement_rules rules;
};

void placement_rules_read(const struct settings *expanded, struct placement_rules *out);
bool placement_rules_any(const struct placement_rules *rules);
/* What the others of its project mean to an instance with these rules. `peers` must not contain itself. */
void placement_relate(struct placement_member *members, size_t count, const struct placement_rules *rules,
                      const struct placement_peer *peers, size_t peer_count);

/* ---- the choice ---- */

struct placement_wish {
    bool group;               /* one is asked for */
    const char *architecture; /* NULL or "": any */
    uint64_t named;           /* by the scriptlet; 0 = none */
    uint64_t last;            /* that was chosen among equals, 0 = none: they take turns */
};

/* Which architectures a member of this one runs (spec/placement.md 4.5). */
bool architecture_runs(const char *member, const char *wanted);
/* "" or NULL: mode "all"; -1 when the value is none of the three. */
int placement_mode_parse(const char *text, enum placement_mode *out);
/*
 * Among those that may take it: who answers, then most companions, then fewest in the way, then fewest instances; or the
 * one named, if it may. Every member gets its verdict. 0 = none.
 */
uint64_t placement_choose(struct placement_member *members, size_t count, const struct placement_wish *wish);

#endif
