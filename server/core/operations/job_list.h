/* covey.v1.Jobs, and the names of the objects that jobs claim. On the leader. */
#ifndef COVEY_SERVER_CORE_OPERATIONS_JOB_LIST_H
#define COVEY_SERVER_CORE_OPERATIONS_JOB_LIST_H

#include "jobs.h"
#include "storage/db.h"

struct job_object_name {
    const char *project, *name; /* NULL if the object has no row any more */
    const char *pool;           /* "" for an instance */
};

int job_read_object(struct sql *sql, const struct job_claim *claim, struct arena *arena, struct job_object_name *out,
                    struct error *err);

void jobs__bind(void);

#endif
