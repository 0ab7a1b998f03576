/* Finds the instances with pending changes, and makes a condition of each change that fails or lasts. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_REPORT_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_REPORT_H

#include "server/core/scheduler/reconcile.h"

/* The `find` of the reconciler's step. Only the sweep's thread calls it. */
int apply__find_and_report(struct sql *sql, struct reconcile_list *owed, struct error *err);

#endif
