/* Between the files of this folder: what evacuations and restorations share. Each is a transfer of a member's instances, away or home. Every step may be
 * repeated by a new leader. Thread: the operation's worker. */
#ifndef COVEY_SERVER_EVACUATION_STEPS_H
#define COVEY_SERVER_EVACUATION_STEPS_H

#include "outcomes.h"
#include "rules.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/instances/relocation/relocation.h"

enum transfer_cause { TRANSFER_REQUESTED, TRANSFER_BEFORE_SHUTDOWN, TRANSFER_AFTER_SHUTDOWN }; /* see unattended.h */
#define TRANSFER_BEGUN_METADATA "{\"evacuation_progress\":\"\"}" /* of an operation that has changed the member's state */

struct transfer_failures {
    struct error first;
    int64_t *instances; /* each once */
    size_t count;
};

/* What a step of transfer_each() does about an instance that another job holds. The other steps go on meanwhile. */
enum busy_action {
    BUSY_WAIT,      /* as automatic work does, and then fail */
    BUSY_INTERRUPT, /* the same, but the holder is cancelled if that is possible */
    BUSY_SKIP,      /* wait a few seconds, or as long as other steps run */
    BUSY_POSTPONE,  /* the same, and set `postponed` if the wait was in vain */
};

struct transfer {
    struct op *op; /* NULL in a plan */
    struct outcomes outcomes; /* its arena also serves the transfer's lists */
    uint64_t member;
    const char *name, *mode; /* of the member; of the request */
    const char *progress;    /* key of the metadata that tells what it does; NULL: evacuation_progress */
    bool allows_stop;        /* of running instances that cannot move */
    bool again;              /* an earlier run, perhaps on another leader, has begun it */
    const char *remote_pools; /* set by transfer_find_pools() */
    bool postponed;           /* an instance was not restarted, because it was busy, or one on another member uses its volume */
    bool undoes;              /* transfer_each() ignores the cancellation of the operation */
    bool abandoned;           /* the member is dead, and shut out of pools that all members see */
    bool persists;            /* transfer_each() goes on even without the member, and however many starts fail */
    struct transfer_failures failures; /* of all calls of transfer_each() so far */
    enum transfer_cause cause;
    int64_t began_ms;         /* of this run */
    struct step_run *run;     /* in a step of transfer_each(), else NULL */
    size_t index;             /* of that step's instance in the list */
    enum busy_action (*if_busy)(const struct transfer *transfer, const struct instance *instance); /* NULL: BUSY_WAIT */
    void *ud;                 /* for the steps */
};

bool cluster_of_one(void);
/* Fills it from the stored request. */
int transfer_open(struct op *op, struct transfer *out, struct error *err);
int transfer_find_pools(struct transfer *transfer, struct error *err);
/* Brings the member to `state`, once for this operation: a later run finds that done, or gets the failure that the operation has ended with. */
int transfer_begin(struct transfer *transfer, enum member_state state, struct error *err);
/* Fails as transfer_begin() would, and changes nothing. */
int transfer_check(struct transfer *transfer, enum member_state state, struct error *err);
/* Publishes the outcomes, unless the next run of the operation continues. Returns `status`, or the failure of that. */
int transfer_end(struct transfer *transfer, int status, struct error *err);
/* The operation has failed by `why`, whose code is returned: the member is in `state` again. Not when the next run goes on, nor around a shutdown. */
int transfer_undo(struct transfer *transfer, enum member_state state, struct error *why);
void transfer_event(const struct transfer *transfer, const char *action);

struct instance_name {
    const char *project, *name;
};
/* In order of project and name: the instances on the member, or those elsewhere that belong there or that this operation has moved. */
int transfer_list(struct transfer *transfer, bool elsewhere, int64_t **out, size_t *count, struct error *err);

extern const struct op_kind evacuate_kind, restore_kind; /* service.c */
int evacuate_run(struct op *op, struct error *err);
int restore_run(struct op *op, struct error *err);
/* heal.c */
void healing_bind(void);
void namesakes_bind(void); /* namesakes.c */
void rebalance_bind(void); /* rebalance.c */
void healing_watch(struct daemon *daemon, bool serves); /* struct noun, tick */
/* After it, in the same tick: members that are silent for as long as dead ones, whatever their hosts answer; evacuated ones, too. */
size_t healing_silent(const uint64_t **out);

#endif
