/* Chooses a member from the database and the members' liveness, by the rules in placement.h. Everything lives in the
 * given arena. */
#ifndef COVEY_SERVER_PLACEMENT_CANDIDATES_H
#define COVEY_SERVER_PLACEMENT_CANDIDATES_H

#include "placement.h"
#include "scriptlet.h"
#include "server/model/instances/instance_type.h"
#include "server/model/machines/machine_support.h"
#include "space.h"

/* The members that are online and not blocked by an upgrade. Collect them just before the transaction, whose thread
 * must not take locks. */
struct online_members {
    uint64_t *ids;
    size_t count;
    uint64_t *lost; /* those of them that this leader cannot use at the moment; they may be dead or restarting */
    size_t lost_count;
    uint64_t *unreachable; /* those of the lost that run, but to which this leader cannot connect */
    size_t unreachable_count;
    struct machine_host {
        uint64_t id;
        struct machine_support support;
        const struct host_facts *facts; /* NULL if it has reported none */
    } * hosts;                          /* a caller that shortens `ids` may leave these as they are */
    size_t host_count;
};
void online_members(struct online_members *out, struct arena *arena);

struct restriction { /* of a project */
    bool restricted;
    char *groups; /* comma-separated; NULL = none */
    char *target;
};
int restriction_load(struct sql *sql, int64_t project, struct restriction *out, struct arena *arena, struct error *err);
/* Checks whether the caller may target this cluster group in the project, or (NULL) a member by name. */
int restriction_check_target(struct sql *sql, const struct restriction *limits, const char *group, bool admin,
                             struct error *err);

enum placement_decider { /* stored, so the numbers never change */
                         DECIDER_RULES = 0,
                         DECIDER_SCRIPTLET = 1,
                         DECIDER_USER = 2,    /* the user named a member */
                         DECIDER_BALANCE = 3, /* the plan of a rebalance */
                         DECIDER_HOME = 4,    /* the instance belongs to the member that is being restored */
                         DECIDER_UPLOAD = 5,  /* the member that received a backup imports it */
};

/* What a plan has decided so far. Nothing of it is stored, so the plan's later decisions take it from here. */
struct placement_assumptions {
    uint64_t member; /* that is to be evacuated or restored */
    int64_t state;   /* which that member then has */
    uint64_t turn;   /* see turn.h */
    struct assumed_move {
        int64_t instance;
        uint64_t from, to; /* equal if the instance will not return to the member that is being restored */
    } * moves;             /* sorted by instance */
    size_t count;
};
void placement_assume_move(struct placement_assumptions *assumed, struct assumed_move move, struct arena *arena);

struct placement_query {
    enum placement_reason reason;
    int64_t project;
    int64_t instance;  /* 0 for a new instance */
    uint64_t leaves;   /* the member that the instance is to leave, or 0 */
    uint64_t home;     /* the member being restored, or 0; its instances count as being back */
    const char *group; /* NULL = none */
    enum instance_type type;
    bool stays_stopped; /* only its data goes there, so a virtual machine needs no free memory */
    const char *architecture;
    const struct settings *config;        /* expanded; NULL: no rules between instances */
    const struct device_set *devices;     /* expanded, or NULL; attached volumes restrict the choice */
    const struct device_set *all_devices; /* set if `devices` leaves out the volumes that come along */
    struct needs needs;  /* placement_load() sets these from the devices; without devices, the caller may */
    bool insists;        /* the user has asked for the move, so a member need not be known to have the NICs' parents */
    bool waives_sources; /* it is not started now, so it may wait for a source that no member has yet */
    bool waives_faults;  /* as a last resort, a missing source, a full pool or a broken LAN refuses no member */
    bool is_dry_run;     /* no start follows, so the needs are checked even if there is only one member */
    bool refreshed;      /* set by placement_refresh() */
    uint64_t moves_from; /* the instance's member in a move; while it is online, the volumes that follow come along */
    struct online_members online;
    struct space_demand space; /* empty unless the size of the data is known */
    uint64_t named;            /* the scriptlet's choice, or 0 */
    uint64_t target;           /* the user's choice, or 0 */
    bool uploaded;             /* the user has not chosen `target`, but has sent a backup to it */
    const uint64_t *failed;    /* members on which the instance has failed to start */
    size_t failed_count;
    struct placement_assumptions *assumed; /* NULL unless this is part of a plan */

    struct restriction limits;        /* set by placement_load(), like the next two */
    struct placement_member *members; /* all members, sorted by ID */
    size_t count;
    uint64_t member; /* set by placement_decide(); 0 if no member may take the instance */
};

/* Inside a transaction: loads the facts about all members that matter for this instance. */
int placement_load(struct sql *sql, struct placement_query *query, struct arena *arena, struct error *err);
/* After placement_load(): chooses a member and gives each a verdict. A target is accepted as it is; the caller checks
 * it. */
void placement_decide(struct placement_query *query);
struct placement_member *placement_member_of(const struct placement_query *query, uint64_t id); /* NULL: unknown */
/* After placement_decide(): lists the members that may take the instance, by instance count and then by ID. */
size_t placement_offers(const struct placement_query *query, struct scriptlet_candidate **out, struct arena *arena);
/* FAILED_PRECONDITION when a strict rule between instances forbids the member, a volume is elsewhere, or the member
 * can never run this virtual machine. */
int placement_check_rules(const struct placement_member *member, struct error *err);
/* FAILED_PRECONDITION `No suitable cluster member could be found`. */
int placement_none(const struct placement_query *query, struct error *err);
/* Outside a transaction, after placement_decide(): runs the user's scriptlet and stores its answer in query->named.
 * `ask` describes the instance; this function fills in its candidates. */
int placement_consult(struct placement_query *query, struct placement_ask *ask, struct arena *arena, struct error *err);

/* ---- refresh.c ---- */
/* After placement_decide(): whether fresh facts could change the result. That is so if they have left no member, or
 * refuse the target, or if the members have never been asked about a source. False after placement_refresh(). */
bool placement_needs_refresh(const struct placement_query *query);
/* On the leader, outside a transaction; blocks for a few seconds at most. Has the members look at their hosts again,
 * and renews query->online. Load and decide again afterwards. */
void placement_refresh(struct placement_query *query, struct arena *arena);
/* The same before a report or a promise that takes many decisions. Call online_members() afterwards. */
void placement_refresh_all(void);
/* Has the pools examined in the background, after a write to one has failed or a report has seen a fault.
 * Decisions of the next seconds wait for the result. Never blocks. */
void placement_doubt_pools(void);
/* At startup. `recheck` renews the conditions of the pools. With `waits`, it blocks until the warnings have them. */
void placement_on_refresh(void (*recheck)(bool waits));

/* ---- decisions.c: stored decisions, inside a transaction ---- */
/* Stores the decision. The instance is on the chosen member, or `operation` is moving it there. */
int placement_record(struct sql *sql, int64_t instance, const char *operation, const struct placement_query *query,
                     struct arena *arena, struct error *err);
/* Deletes the other decisions, after the instance has arrived on the member. */
int placement_arrived(struct sql *sql, int64_t instance, uint64_t member, struct error *err);
/* Finds the member to which the operation is to move the instance; 0 if nothing was decided. */
int placement_target(struct sql *sql, int64_t instance, const char *operation, uint64_t *member, struct error *err);
/* Deletes the decision for a move that the operation has given up. */
int placement_forget(struct sql *sql, int64_t instance, const char *operation, struct error *err);
/* Renders the decision as the API's explanation. */
int placement_show(struct sql *sql, const struct placement_query *query, struct arena *arena,
                   Covey__V1__Placement **out, struct error *err);
/* After placement_decide() has found no member: the verdict on one member, and on all. They need no transaction. */
const char *placement_refusal(const struct placement_query *query, uint64_t member, struct arena *arena);
const char *placement_refusals(const struct placement_query *query, struct arena *arena);
/* The same without the introduction. The members that fit_check() refuses come first. */
const char *placement_list_refusals(const struct placement_query *query, struct arena *arena);
/* Explains why the instance is on its member; NOT_FOUND if no decision is stored. */
int placement_kept(struct sql *sql, int64_t instance, struct arena *arena, Covey__V1__Placement **out,
                   struct error *err);
/* Removes the members' instance counts for a restricted caller, because they include other projects. */
void placement_conceal(Covey__V1__Placement *placement, const struct caller *caller);

#endif
