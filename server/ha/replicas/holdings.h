/* What a lost member has: what its forced removal does to each object, and the replica or backup that would bring the
 * object back. The doctor, the plan of a removal and its refusal all use this. On the leader, inside a read. */
#ifndef COVEY_SERVER_REPLICAS_HOLDINGS_H
#define COVEY_SERVER_REPLICAS_HOLDINGS_H

#include "server/model/advice.h"
#include "server/services/placement/candidates.h"

enum holding_fate {
    HOLDING_DELETED,
    HOLDING_MOVES,      /* it is on shared storage */
    HOLDING_FAILS_OVER, /* to a complete replica */
    HOLDING_BLOCKS,     /* it has replicas that only an administrator may use or give up */
};

struct holding {
    int64_t id;
    const char *project, *name;
    const char *pool; /* of a custom volume; NULL for an instance */
    enum holding_fate fate;
    bool is_automatic; /* healing fails it over, if that is on */
    bool is_harmless;  /* the advice only prepares the way back */
    bool is_lost_copy;
    bool is_protected; /* from deletion, so that it blocks the removal although its fate is HOLDING_DELETED */
    Advice *advice;    /* may be NULL */
};

struct holdings { /* everything lives in `arena` */
    struct arena *arena;
    uint64_t member;
    size_t advice_max; /* the list begins with running instances, and ends when this many have advice; 0 = no limit */

    struct holding *items; /* the instances and then the volumes, by project and name */
    size_t count;
    bool is_cut; /* by that limit */
};
int holdings_read(struct sql *sql, struct holdings *out, struct error *err);

#endif
