/* Lets hosts check a change before it is stored. A check has no effect, so a refused change needs no undo. On the
 * leader; blocks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_CHECK_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_CHECK_H

#include "server/services/instances/instance.h"

/* For an instance that the caller has claimed, and that is to get the configuration `expanded`. */
int change_check_instance(const struct instance *instance, const struct spec *expanded, struct arena *arena,
                          struct error *err);
/* For all users of a profile that is to change from `now` to `next`. Unreachable members are left out. *job claims the
 * instances whose root disk is resized, so that no move, copy or backup begins before the commit. The caller ends it,
 * after a failure too. */
int change_check_profile(int64_t profile, const struct spec *now, const struct spec *next, struct job **job,
                         struct error *err);
/* Fails while a backup of the instance is running. The caller's job must exclude JOB_READ_DATA, which covers a backup
 * until it has its row. Inside a transaction. */
int change_check_shrink(struct sql *sql, const struct instance *instance, struct error *err);

#endif
