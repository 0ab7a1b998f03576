/* The reconciler's step for instances whose creation or deletion has ended without its last write. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CHANGE_CLEANUP_STEP_H
#define COVEY_SERVER_SERVICES_INSTANCES_CHANGE_CLEANUP_STEP_H

#include "server/core/scheduler/reconcile.h"

extern const struct reconcile_step cleanup_step;

#endif
