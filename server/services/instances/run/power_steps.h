/* The reconciler's steps that make the power state of an instance match its row. See docs/design/power.md. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_POWER_STEPS_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_POWER_STEPS_H

#include "server/core/scheduler/reconcile.h"

/* halted.c: acts on what a host has reported about an instance. */
extern const struct reconcile_step exit_step;
/* due_start_step.c: makes a start that an operation has recorded (due_start.h), and has ended without. */
extern const struct reconcile_step due_start_step;
/* due_stop_step.c: repeats a stop whose operation has failed, and withdraws one that the guest ignores. */
extern const struct reconcile_step due_stop_step;

#endif
