/* covey.v1.Maintenance: whether the next host may shut down. */
#ifndef COVEY_SERVER_EVACUATION_READINESS_H
#define COVEY_SERVER_EVACUATION_READINESS_H

#include "proto/core/core.h"
#include "proto/core/error.h"

void readiness_bind(void);
/* At startup: `list` describes, in `arena`, what keeps the members from serving. It may block. */
typedef int readiness_list_fn(struct arena *arena, const char ***out, size_t *count, struct error *err);
void readiness_watch_outages(readiness_list_fn *list);

#endif
