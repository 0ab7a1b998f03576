/* What the members have of the things that an instance's devices need. Inside a transaction. */
#ifndef COVEY_SERVER_PLACEMENT_HOSTS_H
#define COVEY_SERVER_PLACEMENT_HOSTS_H

#include "candidates.h"

/* A step of placement_load(): sets the query's needs, and `facts` and `states` of each member. */
int placement__load_hosts(struct sql *sql, struct placement_query *query, struct arena *arena, struct error *err);

#endif
