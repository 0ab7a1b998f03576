/* covey.v1.Maintenance: whether the next host may shut down. */
#ifndef COVEY_SERVER_EVACUATION_READINESS_H
#define COVEY_SERVER_EVACUATION_READINESS_H

#include "server/services/instances/instance.h"
#include "server/services/placement/candidates.h"

void readiness_bind(void);

struct readiness_finding {
    const char *text; /* for replicas, it continues the instance's name; NULL if there is nothing to report */
    bool passes;      /* it is worth waiting for; otherwise it is only a warning */
};
/* Sets the check of an instance's replicas, at startup. It runs inside a read. */
typedef int (*readiness_check)(struct sql *sql, const struct instance *instance, const struct online_members *online,
                               struct readiness_finding *out, struct arena *arena, struct error *err);
void readiness_check_replicas_with(readiness_check check);

/* At startup: `list` describes, in `arena`, what keeps hosts and instances from serving. It may block. */
typedef int readiness_list_fn(struct arena *arena, struct readiness_finding **out, size_t *count, struct error *err);
void readiness_watch_outages(readiness_list_fn *list);

#endif
