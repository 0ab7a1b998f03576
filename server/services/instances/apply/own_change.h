/* A change of one instance that its host must apply. It is stored first. If the host then fails, a second write
 * restores the former configuration, and an ordinary pass undoes the change. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_OWN_CHANGE_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_OWN_CHANGE_H

#include "pending.h"

struct own_change {                        /* zero at first */
    const struct instance *before, *after; /* `after` is set only if the host must apply something */
    struct pending pending;
    unsigned former_parts; /* that were pending before */
    unsigned parts;        /* that the request waits for */
};

/* In the change's transaction, before and after it stores the configuration. `is_running` is what the host has said. */
int own_change_begin(struct sql *sql, struct own_change *change, const struct instance *before, struct arena *arena,
                     struct error *err);
int own_change_end(struct sql *sql, struct own_change *change, const struct spec *expanded, bool is_running,
                   struct arena *arena, struct error *err);

/* After the commit, under the caller's JOB_UPDATE. After a failure the change has been withdrawn, unless the error says
 * that it is still saved. Blocks. */
int own_change_apply(struct rpc_call *call, struct own_change *change, struct error *err);
/* Instead, without a job, for a repeated call whose change was stored earlier. Returns the first call's error if that
 * withdrew the change, and otherwise waits for the reconciler. Blocks. */
int own_change_resume(struct rpc_call *call, const struct instance *instance, struct error *err);
/* Whether an earlier attempt of this call has made the write of this step. `result` may be NULL. Blocks. */
bool own_change_was_written(struct rpc_call *call, const char *step, struct buf *result);

#endif
