/* Each program that changes the host is a step that can fail; tests let them fail one after another. Thread: any. */
#ifndef COVEY_SERVER_HOST_STEP_H
#define COVEY_SERVER_HOST_STEP_H

#include <stdatomic.h>

/* The helper or tool with this number, counted from now on, fails instead of being run; 0: none. */
extern atomic_int host_failing_step;
/* Time limits of helpers and tools are this many times longer: for machines that are slow. Set while nothing runs. */
extern int host_patience;
/* Where /sys is looked for to find virtual functions: "" but in tests. Set while nothing runs. */
extern const char *host_sysfs;

#endif
