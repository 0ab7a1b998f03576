/* Remembers that scheduled work has failed until the same work succeeds, across restarts and leaders. Objects are named
 * by their row, so a rename or a move ends no failure. The owner of the work turns its failures into conditions, and
 * ends those whose object or schedule is gone. */
#ifndef COVEY_SERVER_SCHEDULER_FAILURES_H
#define COVEY_SERVER_SCHEDULER_FAILURES_H

#include "storage/sql.h"

struct lasting_failure {
    const char *work; /* such as "backups.instance" */
    int64_t object;   /* the row of the instance or volume; 0 for the cluster */
    const char *part; /* such as the name of a target; NULL equals "" */
    const char *text; /* NULL after a success */
    int64_t since_ns; /* of the first failure since the last success; 0 stores the current time */
};

/* Inside a write: stores the failure or its new text, or ends it. */
int failure_write(struct sql *sql, const struct lasting_failure *failure, struct error *err);
/* On the leader: the same in a write of its own, unless nothing would change. Blocks. */
int failure_store(const struct lasting_failure *failure, struct error *err);

/* Whether the work of `failure` has failed on its object and part, by this member's replica. Blocks. */
int failure_is_stored(const struct lasting_failure *failure, bool *stored, struct error *err);

/* Inside a transaction: lists the failures of one kind of work, sorted by object and part, in `arena`. */
int failures_load(struct sql *sql, const char *work, struct arena *arena, struct lasting_failure **out, size_t *count,
                  struct error *err);
/* Searches such a list. Returns NULL if the object has no failure with this part. */
const struct lasting_failure *failures_find(const struct lasting_failure *list, size_t count, int64_t object,
                                            const char *part);

#endif
