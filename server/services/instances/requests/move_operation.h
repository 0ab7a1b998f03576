/* Moves an instance to another member, pool or project at a user's request. Any thread; may block. */
#ifndef COVEY_SERVER_INSTANCES_MOVE_OPERATION_H
#define COVEY_SERVER_INSTANCES_MOVE_OPERATION_H

#include "server/services/instances/instance.h"
#include "server/services/instances/move/move_request.h"

/* ---- move_operation.c ---- */

extern const struct op_kind move_operation_kind;
extern const struct op_kind live_move_operation_kind; /* for a virtual machine that was running at the request */

/* Whether a move from an offline member must fence it: only if the root volume stays in a pool that all members share.
 * Any other move would wait for the member's lease only to fail. `driver` is NULL without a root disk. Pure. */
bool move_needs_fence(const char *driver, int64_t pool, int64_t target_pool);

/* ---- move_create.c ---- */

/* Whether the request names another pool, project or configuration. */
bool move_has_changes(const Covey__V1__RenameInstanceRequest *request);
/* Validates the move, chooses its member and creates its operation. */
int move_create(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request, Covey__V1__Operation **response,
                struct error *err);

#endif
