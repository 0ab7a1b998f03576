/* Between the files of this folder: what evacuations and restorations share. Each is a transfer of a member's instances, away or home. Every step may be
 * repeated by a new leader. Thread: the operation's worker. */
#ifndef COVEY_SERVER_EVACUATION_STEPS_H
#define COVEY_SERVER_EVACUATION_STEPS_H

#include "outcomes.h"
#include "rules.h"
#include "server/services/instances/move/relocate.h"

enum { TRANSFER_BUSY_MS = 300000 }; /* how long it waits for another operation on an instance, e.g. its creation */

enum transfer_cause { TRANSFER_REQUESTED, TRANSFER_BEFORE_SHUTDOWN, TRANSFER_AFTER_SHUTDOWN }; /* see unattended.h */
#define TRANSFER_BEGUN_METADATA "{\"evacuation_progress\":\"\"}" /* of an operation that has changed the member's state */

struct transfer {
    struct op *op; /* NULL in a plan */
    struct outcomes outcomes; /* its arena also serves the transfer's lists */
    uint64_t member;
    const char *name, *mode; /* of the member; of the request */
    const char *progress;    /* key of the metadata that tells what it does; NULL: evacuation_progress */
    bool again;              /* an earlier run, perhaps on another leader, has begun it */
    const char *remote_pools; /* set by transfer_find_pools() */
    bool postponed;           /* an instance was not restarted, because one on another member uses its volume */
    bool abandoned;           /* the member is dead, and shut out of pools that all members see */
    enum transfer_cause cause;
    int64_t began_ms;         /* of this run */
    struct job *job;          /* in a step of transfer_each(), else NULL */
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
/* Whether a failure is none: leadership is lost or the outcome unknown, and the next run of the operation goes on, perhaps elsewhere. */
bool transfer_continues(const struct error *err);
void transfer_event(const struct transfer *transfer, const char *action);
/* `Migrating "c1" in project "default" to "n2"` */
void transfer_progress(struct transfer *transfer, const char *verb, const struct instance *instance, const char *preposition, const char *place);

struct instance_name {
    const char *project, *name;
};
/* In order of project and name: the instances on the member, or those elsewhere that belong there or that this operation has moved. */
int transfer_list(struct transfer *transfer, bool elsewhere, struct instance_name **out, size_t *count, struct error *err);

struct held { /* an instance that nobody else works on meanwhile */
    struct arena arena;
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
    int64_t id; /* 0 = not held */
    bool stop_due, stop_home, ran; /* see held_plan_stop() */
    bool saves_state;              /* a stop tries to keep the state of a virtual machine */
    bool kept_running;             /* it has moved live, and needs no start */
    struct stop_ticket *ticket;    /* see stop_order.h */
};
/* Waits for other operations on it. NOT_FOUND when it is gone. held_release in any case. */
int held_take(struct transfer *transfer, const struct instance_name *name, struct held *out, struct error *err);
int held_reload(struct transfer *transfer, struct held *held, struct error *err);
void held_release(struct held *held);
/* Writes down that it runs, and with `home` that it belongs where it is, before it is stopped: a later run must know, and this member, should it die and start
 * again. *ran: whether it is to run again. */
int held_stop(struct transfer *transfer, struct held *held, bool home, bool force, bool *ran, struct error *err);
/* held_stop() before a move, which sets held->ran. A running instance keeps running until held_move() has copied most of its data, or until held_finish_stop(). */
int held_plan_stop(struct transfer *transfer, struct held *held, bool home, struct error *err);
int held_finish_stop(struct transfer *transfer, struct held *held, struct error *err); /* does nothing unless that stop is still due */
/* Starts an instance that was stopped for a move where it is, and makes its stop due again. If that fails, it can still move. */
void held_undo_stop(struct transfer *transfer, struct held *held);
/* Writes down that it belongs to the transfer's member, where it is or was. */
int held_mark_home(struct transfer *transfer, struct held *held, struct error *err);
/* Whether it runs, or ran before an earlier run of the operation stopped it. */
bool held_ran(struct transfer *transfer, struct held *held);
bool held_starts(const struct held *held, bool ran); /* after an evacuation has moved it */
/* These four decide for an operation and for its plan, and note in the outcomes why an instance stays. */
int held_way(struct transfer *transfer, struct held *held, enum evacuation_way *way, struct error *err);
int held_find_target(struct transfer *transfer, struct relocation *relocation, struct error *err); /* query.member is 0 if there is none */
int held_may_return(struct transfer *transfer, struct held *held, struct placement_assumptions *assumed, bool *may, struct error *err);
int held_may_restart(struct transfer *transfer, struct held *held, const struct placement_assumptions *assumed, bool *may, struct error *err); /* one that rests */
bool held_rests(struct held *held); /* stopped, though it ran by its record */
int held_move(struct transfer *transfer, struct held *held, uint64_t target, struct error *err);
/* To a member that placement chooses, and that is none of these; when it dies or is evacuated meanwhile, to another one. *moved: false = nobody may take it. */
int held_move_away(struct transfer *transfer, struct held *held, const uint64_t *but, size_t but_count, bool *moved, struct error *err);
int held_start(struct transfer *transfer, struct held *held, struct error *err);
/* What an earlier run of the operation has moved, and not started any more. */
int transfer_start_moved(struct transfer *transfer, int (*start)(struct transfer *transfer, struct held *held, struct error *err), struct error *err);
int held_forget_origin(struct transfer *transfer, struct held *held, struct error *err);

/* Starts what is here, is stopped and ran by its record. With `all` failures are logged, else the first one ends it. */
int restart_stopped(struct transfer *transfer, bool all, struct error *err); /* restore.c */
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
