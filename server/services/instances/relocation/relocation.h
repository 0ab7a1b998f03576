/* Takes an instance to another member or pool. Requests, evacuations, restores, rebalances and failovers all use this;
 * they differ only in the fields below. Thread: the one that holds the instance; blocks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RELOCATION_RELOCATION_H
#define COVEY_SERVER_SERVICES_INSTANCES_RELOCATION_RELOCATION_H

#include "held.h"
#include "phases.h"
#include "server/services/instances/move/destination.h"

struct relocation;
typedef int relocation_hook(struct relocation *relocation, struct error *err);

struct relocation {
    struct held *held; /* locked and loaded; it is loaded again when its place changes */
    struct destination to;
    /* The caller sets `method`, `starts`, `autostarts`, and `place` if an earlier run has made the switch. */
    struct relocation_state state;
    bool cancels_boot_start; /* a user moves a stopped instance, and expects it to stay stopped */
    relocation_hook *choose; /* sets to.member or state.no_target; NULL if `to` is complete */
    relocation_hook *commit; /* the switch of METHOD_REPLICA; may set state.no_target */
    relocation_hook *finish; /* between the switch and the start, or NULL */
    void *ud;
};

/* Sets `err` only for RELOCATION_FAILED and RELOCATION_RESUMES. Whichever member dies, the member that the row names
 * has the complete data. */
enum relocation_result relocation_run(struct relocation *relocation, struct error *err);
/* STATUS_OK, unless the result has set `err`. */
int relocation_status(enum relocation_result result, const struct error *err);
/* After a failure: whether the member has died, left or been evacuated, so that another target may succeed. */
bool relocation_target_is_lost(uint64_t member);

#endif
