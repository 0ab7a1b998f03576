/* Shared by the files of this directory. */
#ifndef COVEY_SERVER_SNAPSHOTS_PRIVATE_H
#define COVEY_SERVER_SNAPSHOTS_PRIVATE_H

#include "companions.h"

enum { SNAPSHOT_OWNERS_MAX = 2 };

/* The registered owners, ended by NULL. */
const struct snapshot_owner *const *snapshot__owners(void);

/* A request while its first transaction runs. */
struct snapshot_change {
    const struct snapshot_owner *owner;
    const struct snapshot_request *request;
    const struct caller *requestor;
    int64_t expires_ns;               /* of the request */
    const struct snapshot_row *along; /* for a companion: the snapshot whose times it gets */
    bool by_user;                     /* no schedule has requested the new snapshot */
    struct snapshot_target target;
    /* Checks the request, sets target.object and writes the row. `operation` is "" for a plain write. */
    int (*write)(struct sql *sql, struct snapshot_change *change, const char *operation, struct error *err);
};

/* Runs change->write in the transaction that creates an operation of this kind, or (NULL) in a plain write. */
int snapshot__submit(struct rpc_call *call, struct snapshot_change *change, const struct op_kind *kind,
                     Covey__V1__Operation **out, struct error *err);

/* Reads the names that snapshot__submit() stored with an operation. After a rename, `name` is the new name. */
int snapshot__stored_request(struct op *op, struct snapshot_request *out, struct error *err);

/* Sets target->object and target->row from the names in the request. */
int snapshot__find(const struct snapshot_owner *owner, struct sql *sql, const struct snapshot_request *request,
                   struct snapshot_target *target, struct error *err);

extern const struct scheduler_job snapshot__sweep_job, snapshot__measure_job;

#endif
