/* The facts about members that matter only for virtual machines. Inside a transaction. */
#ifndef COVEY_SERVER_PLACEMENT_MACHINES_H
#define COVEY_SERVER_PLACEMENT_MACHINES_H

#include "candidates.h"

/* A step of placement_load(): fills in `machines` of each member. */
int placement__load_machines(struct sql *sql, struct placement_query *query, struct error *err);

#endif
