/*
 * The choice of a member as database and liveness have it: what placement.h judges by is loaded here. Everything lives
 * in the arena that was given.
 */
#ifndef COVEY_SERVER_PLACEMENT_CANDIDATES_H
#define COVEY_SERVER_PLACEMENT_CANDIDATES_H

#include "placement.h"
#include "scriptlet.h"

/* Who is online and not blocked by an upgrade. Cannot be asked inside a transaction (its thread takes no locks): a
 * moment earlier. */
struct online_members {
    uint64_t *ids;
    size_t count;
    uint64_t *lost; /* those of them that do not speak with this leader at the moment: dead, perhaps, or restarted */
    size_t lost_count;
};
void online_members(struct online_members *out, struct arena *arena);

struct restriction { /* of a project */
    bool restricted;
    char *groups; /* comma list, NULL = none */
    char *target;
};
int restriction_load(struct sql *sql, int64_t project, struct restriction *out, struct arena *arena, struct error *err);
/* Whether a caller may ask for this cluster group (NULL: for a member by name) in the project (spec/placement.md 3). */
int restriction_check_target(struct sql *sql, const struct restriction *limits, const char *group, bool admin,
                             struct error *err);

enum placement_judge { /* who decided; stored: numbers never change */
                       JUDGE_RULES = 0,
                       JUDGE_SCRIPTLET = 1,
                       JUDGE_USER = 2,    /* named a member */
                       JUDGE_BALANCE = 3, /* the plan of a rebalance */
                       JUDGE_HOME = 4,    /* it belongs to the member that is restored */
};

struct placement_query {
    enum placement_reason reason;
    int64_t project;
    int64_t instance;  /* 0: a new one */
    uint64_t leaves;   /* the member that it is to leave, 0 = none */
    uint64_t home;     /* being restored, 0 = none: what it gets back counts as being there */
    const char *group; /* NULL = none */
    const char *architecture;
    const struct settings *config;    /* expanded; NULL: no rules between instances */
    const struct device_set *devices; /* expanded: its volumes say where it can be; NULL: none */
    struct online_members online;
    uint64_t named;  /* by the scriptlet, 0 = none */
    uint64_t target; /* by a user, 0 = none */

    struct restriction limits;        /* by placement_load() */
    struct placement_member *members; /* all, by id */
    size_t count;
    uint64_t member; /* by placement_decide(); 0 = nobody may take it */
};

/* Inside a transaction: what is known of all members, for this instance. */
int placement_load(struct sql *sql, struct placement_query *query, struct arena *arena, struct error *err);
/* After it: the choice, with a verdict for each member. A target is taken as it is; the caller checks it. */
void placement_decide(struct placement_query *query);
struct placement_member *placement_member_of(const struct placement_query *query, uint64_t id); /* NULL: unknown */
/* After placement_decide(): those that may take it, fewest instances first, then by id. */
size_t placement_offers(const struct placement_query *query, struct scriptlet_candidate **out, struct arena *arena);
/* FAILED_PRECONDITION when a strict rule between instances forbids the member, or a volume is elsewhere. */
int placement_check_rules(const struct placement_member *member, struct error *err);
/* FAILED_PRECONDITION `No suitable cluster member could be found`. */
int placement_none(const struct placement_query *query, struct error *err);
/*
 * Outside of transactions, after a read that loaded and decided: asks the user's scriptlet, whose answer comes into
 * query->named. `ask` has what is known of the instance; its candidates are filled in here.
 */
int placement_consult(struct placement_query *query, struct placement_ask *ask, struct arena *arena, struct error *err);

/* ---- record.c: decisions that are kept ---- */
/* Whether the database has a place for them: all members know it. Inside a transaction. */
int placements_kept(struct sql *sql, bool *kept, struct error *err);
/* Inside a write. The instance is on the chosen member, or `operation` moves it there. */
int placement_record(struct sql *sql, int64_t instance, const char *operation, const struct placement_query *query,
                     struct arena *arena, struct error *err);
/* The instance has arrived on the member. */
int placement_arrived(struct sql *sql, int64_t instance, uint64_t member, struct error *err);
/* Where the operation is to take the instance; 0: nothing was decided for it. */
int placement_target(struct sql *sql, int64_t instance, const char *operation, uint64_t *member, struct error *err);
/* The operation does not take the instance there after all. */
int placement_forget(struct sql *sql, int64_t instance, const char *operation, struct error *err);
/* As people read it. */
int placement_show(struct sql *sql, const struct placement_query *query, struct arena *arena,
                   Covey__V1__Placement **out, struct error *err);
/* The decision by which the instance is where it is; NOT_FOUND when none is known. */
int placement_kept(struct sql *sql, int64_t instance, struct arena *arena, Covey__V1__Placement **out,
                   struct error *err);
/* Removes from an explanation what it tells a restricted caller about other projects: how many instances members have. */
void placement_conceal(Covey__V1__Placement *placement, const struct caller *caller);

#endif
