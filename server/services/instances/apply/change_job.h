/* The kind of job that a change of an instance needs. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_CHANGE_JOB_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_CHANGE_JOB_H

#include "server/services/instances/instance.h"

/* JOB_ADJUST, which can run beside a copy, unless the change affects disks or the owners of their files. Both
 * specifications are expanded. */
enum job_kind change_job_kind(const struct spec *before, const struct spec *after);

#endif
