/* Test hooks. Each program that changes the host is a step, and tests make one step after another fail. Any thread. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_STEP_H
#define COVEY_SERVER_AGENT_SYSTEM_STEP_H

#include "proto/core/error.h"
#include <stdatomic.h>

/* The step with this number, counted from now, fails instead of running. 0 disables the hook. */
extern atomic_int host_failing_step;
/* Multiplies the time limits of helpers and tools, for slow machines. Set it only while nothing runs. */
extern int host_patience;
/* The prefix of /sys in the search for virtual functions: "" except in tests. Set it only while nothing runs. */
extern const char *host_sysfs;

/* Counts a step, and fails if it is host_failing_step. */
int host__step(struct error *err);
/* Sets host_patience from $COVEY_TEST_PATIENCE. An emulated host is many times slower than the limits assume. */
void host__read_patience(void);

#endif
