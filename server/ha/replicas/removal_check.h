/* A forced removal must not start an instance on another member while its original may still be running.
 * Thread: a handler's, on the leader. */
#ifndef COVEY_SERVER_REPLICAS_REMOVAL_CHECK_H
#define COVEY_SERVER_REPLICAS_REMOVAL_CHECK_H

#include "server/core/base/daemon.h"

/* Inside a read: names an instance that neither a lease nor a shutdown has stopped, although the removal would hand it
 * or its volume to another member. *name lives in the arena, and is NULL if there is none. */
int removal_find_unfenced(struct sql *sql, uint64_t member, struct arena *arena, const char **name, struct error *err);
/* The hook `check_lost`. Blocks. */
int removal_check_lost(uint64_t member, const char *name, bool host_is_off, struct error *err);

#endif
