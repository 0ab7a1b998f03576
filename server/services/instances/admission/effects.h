/* Refuses the limits and security settings that are valid, but would have no effect on this instance. Only changed
 * values count, and what LXD accepts only in strict requests (core/base/strictness.h). On the leader, inside a
 * transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_EFFECTS_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_EFFECTS_H

#include "admission.h"

/* `former` has the expanded settings that are not checked again. */
int effects_check(struct sql *sql, const struct admission *admission, const struct spec *former, struct arena *arena,
                  struct error *err);

#endif
