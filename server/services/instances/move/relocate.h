/* Chooses the next member of an existing instance. The placement scriptlet runs before the write that makes the choice.
 */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_RELOCATE_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_RELOCATE_H

#include "server/services/instances/instance.h"
#include "server/services/placement/candidates.h"

struct target_choice {
    const struct instance *instance; /* as it will be (the `after` of its plan), but on its present member */
    struct arena *arena;
    struct placement_query query; /* the caller sets the reason, the group or target, and the online members */
    bool continues;               /* only members count on which the state of the virtual machine can continue */
    bool awaits_facts;            /* call placement_refresh(), and try again */
    bool unsuitable;              /* the member that the scriptlet chose has become unsuitable: try again */
};

enum { TARGET_CHOICE_TRIES_MAX = 3 };

/* Outside transactions: sets query.space from the sizes of the root and of the volumes that come along. Blocks. */
void target_choice_measure(struct target_choice *choice);
/* Does that unless the target is named, and runs the scriptlet. Outside transactions; may take seconds. `call` is the
 * request that waits, or NULL. */
int target_choice_consult(struct target_choice *choice, const struct rpc_call *call, struct error *err);
/* Outside transactions, for a move that needs no placement: refuses query.target, or else the present member, if the
 * data does not fit there (copy_space.h). `before` is the instance as it is stored. */
int target_choice_check_space(struct target_choice *choice, const struct instance *before, bool with_snapshots,
                              struct error *err);
/* Inside a write: chooses a member and records the decision for the operation. query.member is 0 if none is suitable.
 * With query.assumed, it records nothing and needs only a read. */
int target_choice_decide(struct sql *sql, struct target_choice *choice, const char *operation, struct error *err);

#endif
