/* Starts the instances whose operations have ended without a start that they had recorded (due_start.h). */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_DUE_START_SWEEP_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_DUE_START_SWEEP_H

/* For the leader's sweep, and only on its thread. Does not wait for the starts. */
void due_start_sweep(void);

#endif
