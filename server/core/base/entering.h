/* The schedules that an instance or a volume brings along when it enters a project. A copy leaves out those that the
 * project forbids. A move is refused instead, because it would end the protection of the only original. */
#ifndef COVEY_SERVER_BASE_ENTERING_H
#define COVEY_SERVER_BASE_ENTERING_H

#include "restrictions.h"

/* In a transaction: removes the forbidden schedules from `own`. *note becomes a sentence for the user that begins with
 * `subject`, without a final dot, or NULL if there were none. */
int entering_drop_schedules(struct sql *sql, int64_t project, const char *subject, struct settings *own,
                            struct arena *arena, const char **note, struct error *err);
/* Refuses a move of an object with these own keys. `project` is the name of the destination. */
int entering_check_schedules(const struct restrictions *rules, const char *project, const struct settings *own,
                             struct error *err);
/* Returns a sentence like `note` about the schedules and replicas that a copy has with these keys, or NULL. */
const char *entering_describe_inherited(const struct settings *expanded, struct arena *arena);

#endif
