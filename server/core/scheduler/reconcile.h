/* The reconciler: the leader's queue of work that is owed to single objects, such as a due start or the removal of a
 * volume. A step is one kind of such work, and a pass runs one step for one object, under the step's job. Each step has
 * its own threads for each member, so a slow member or a slow step delays no other. The queue is only in memory; a new
 * leader fills it with the steps' `find`. See docs/design/jobs.md. Thread: any. */
#ifndef COVEY_SERVER_CORE_SCHEDULER_RECONCILE_H
#define COVEY_SERVER_CORE_SCHEDULER_RECONCILE_H

#include "server/core/operations/jobs.h"
#include "storage/db.h"

#define RECONCILE_NO_JOB JOB_KINDS

struct reconcile_item {
    int64_t id;       /* of the object, which is an instance unless the step has no job */
    uint64_t member;  /* whose limit the pass counts against; the pass itself reads where the object is now */
    int64_t priority; /* no pass begins while one with a higher priority runs or is ready for that step and member */
    unsigned flags;   /* the step's own; those of all marks add up until a pass is done */
};

struct reconcile_list {
    struct arena *arena;
    struct reconcile_item *items;
    size_t count;
};

enum pass_outcome {
    PASS_DONE,          /* nothing is owed any more */
    PASS_BUSY,          /* another operation must end first; repeated soon, and later with each sweep */
    PASS_TIMED,         /* repeated after `pause_ms` */
    PASS_LATER,         /* repeated with the first sweep after `pause_ms` */
    PASS_AWAITS_MEMBER, /* repeated with the next sweep, like all that are ready for this step and member */
};

struct pass {
    struct reconcile_item item;
    struct arena *arena; /* lives for the pass */
    struct job *job;     /* the step may end it early */
    void *state;         /* `state_size` bytes, which are zero at first and are kept until a pass is done */
    /* The step sets the rest. */
    enum pass_outcome outcome;
    int64_t pause_ms;
    const char *project, *name; /* of the instance, for the report of a failure */
};

struct reconcile_step {
    const char *name;    /* in the log, and of its threads; at most 15 bytes */
    enum job_kind job;   /* a busy instance is treated like PASS_BUSY */
    size_t member_limit; /* passes at a time for one member */
    size_t state_size;
    bool has_conditions; /* it reports its failures itself; otherwise they become the sweep's condition */
    /* Optional: lists the objects to which the step is owed. Every sweep calls it, so it must use an index, and check
     * the schema. An object that is queued already keeps its pause. */
    int (*find)(struct sql *sql, struct reconcile_list *owed, struct error *err);
    /* Reads the object again, and does what is still owed. May block. A failure is repeated with growing pauses, except
     * for NOT_FOUND, which counts as done. */
    int (*run)(struct pass *pass, struct error *err);
};

/* At startup. `step` has static storage. */
void reconcile_add(const struct reconcile_step *step);
void reconcile_list_add(struct reconcile_list *list, struct reconcile_item item);
/* For `find`: adds the rows of a query whose columns are the ID and the member, and ends the query. */
int reconcile_list_add_rows(struct reconcile_list *list, struct sql_stmt *rows, struct error *err);

/* Requests a pass that begins after this call, and ends the object's pause. Call it after the commit. Never blocks. */
void reconcile_mark(const struct reconcile_step *step, struct reconcile_item item);
/* Marks the objects, and waits for a pass of each that is not PASS_BUSY. `results` has `count` elements, and gets each
 * pass's error. That is CAUSE_BUSY for an instance that is busy after `busy_ms`, DEADLINE_EXCEEDED for the rest once no
 * result has come for `wait_ms`, and CAUSE_MEMBER_OFFLINE for an object that awaits its member. Unfinished work stays
 * queued. The caller must hold no job that excludes the step's. */
void reconcile_wait(const struct reconcile_step *step, const struct reconcile_item *items, size_t count,
                    int64_t busy_ms, int64_t wait_ms, struct error *results);

/* For a periodic job: queues what the steps find, ends the pauses that are over, and passes lasting failures to
 * scheduler_fail(). Waits for no member. */
void reconcile_sweep(void);

#endif
