/* Where an instance that exists goes next. The user's scriptlet is asked before the write, the choice is made in it. */
#ifndef COVEY_SERVER_INSTANCES_RELOCATE_H
#define COVEY_SERVER_INSTANCES_RELOCATE_H

#include "instance.h"
#include "server/services/placement/candidates.h"

struct relocation {
    const struct instance *instance;
    struct arena *arena;
    struct placement_query query; /* the caller sets reason, group or target, and who is online */
    bool unsuitable;              /* the member that the scriptlet named takes none since then: ask again */
};

enum { RELOCATION_TRIES_MAX = 3 };

/* Members where one of its networks has an instance of its name, of another project, come last. Before the decision; of `who` id, project, name and
 * expanded devices count. (nics.c) */
int instance_avoid_namesakes(struct sql *sql, const struct instance *who, struct placement_query *query,
                             struct arena *arena, struct error *err);

/* Outside of transactions; may take seconds. `call`: who waits, NULL = nobody. */
int relocation_consult(struct relocation *relocation, const struct rpc_call *call, struct error *err);
/* Inside a write: chooses, and keeps the decision for the operation. query.member 0: nobody may take it. */
int relocation_decide(struct sql *sql, struct relocation *relocation, const char *operation, struct error *err);

#endif
