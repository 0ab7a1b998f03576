/* The phases of a relocation, and every decision between them. The work itself is behind `struct relocation_steps`, so
 * this file is pure. No phase is stored: a new leader begins again, and the instance's row and host show what is left
 * to do. See docs/design/relocation.md. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RELOCATION_PHASES_H
#define COVEY_SERVER_SERVICES_INSTANCES_RELOCATION_PHASES_H

#include "proto/core/error.h"

enum relocation_phase {
    RELOCATION_CHOOSE,  /* decides on the target */
    RELOCATION_REVIVE,  /* starts an instance that an earlier leader has stopped, because the copy begins again */
    RELOCATION_LIVE,    /* moves a running virtual machine, including the switch */
    RELOCATION_PREPARE, /* records the new volumes */
    RELOCATION_COPY,    /* copies while the instance runs */
    RELOCATION_STOP,
    RELOCATION_SYNC,   /* copies the rest, or hands the volumes of a shared pool over */
    RELOCATION_SWITCH, /* the one write that changes the instance's place */
    RELOCATION_FINISH, /* the caller's changes at the new place */
    RELOCATION_START,
    RELOCATION_DISCARD, /* after a failure: gives up the new volumes */
    RELOCATION_RESTART, /* after a failure: starts the instance where its row says */
    RELOCATION_END,
};

enum relocation_result {
    RELOCATION_MOVED,
    RELOCATION_STAYED,  /* there was no target, and nothing has changed */
    RELOCATION_GONE,    /* the instance's row has been deleted */
    RELOCATION_FAILED,  /* or cancelled; `place` says where the instance is */
    RELOCATION_RESUMES, /* the leader has changed or an outcome is unknown; the operation's next run continues */
};

enum relocation_method {
    METHOD_COLD,
    METHOD_LIVE_OR_COLD,
    METHOD_LIVE,    /* never stops the instance, and starts it only for `boot_starts` */
    METHOD_REPLICA, /* the target has the data already */
};

enum relocation_place { PLACE_SOURCE, PLACE_TARGET, PLACE_DELETED };

enum relocation_activity {
    ACTIVITY_STOPPED,
    ACTIVITY_RUNNING,
    ACTIVITY_UNKNOWN, /* its member does not answer */
    ACTIVITY_FENCED,  /* its member is offline, and can no longer run it */
};

struct relocation_state {
    /* The request. */
    enum relocation_method method;
    bool starts;     /* it is to run afterwards even if it is found stopped, provided that `should_run` holds */
    bool autostarts; /* it starts on the target regardless of `should_run` */
    bool revives;    /* an earlier leader may have stopped it, and its data must be copied */

    /* The facts, which `observe` and the steps keep current. */
    enum relocation_place place;
    enum relocation_activity activity;
    bool should_run;  /* by its desired power state */
    bool boot_starts; /* its source would start it, as after a boot; the switch cancels that start */
    bool no_target;   /* none was found, or it was lost during a live move */

    /* The details of the result. */
    enum relocation_phase failed; /* RELOCATION_END if none has */
    enum { LIVE_NOT_TRIED, LIVE_DONE, LIVE_FAILED, LIVE_FAILED_AFTER_SWITCH } live;
    struct error live_failure; /* with METHOD_LIVE_OR_COLD, where it does not fail the relocation */
};

struct relocation_steps {
    int (*run)(void *ud, enum relocation_phase phase, struct error *err);
    /* After a failure: reads the facts from the instance's row and host. */
    int (*observe)(void *ud, struct error *err);
    bool (*is_cancelled)(void *ud);
};

/* Sets `err` only for RELOCATION_FAILED and RELOCATION_RESUMES. */
enum relocation_result relocation_drive(struct relocation_state *state, const struct relocation_steps *steps, void *ud,
                                        struct error *err);
/* Whether the operation runs again after this error, perhaps on another leader. */
bool relocation_resumes_after(const struct error *err);
const char *relocation_phase_name(enum relocation_phase phase);

#endif
