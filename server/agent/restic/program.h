/* Finds the host's restic, and checks its version. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_RESTIC_PROGRAM_H
#define COVEY_SERVER_AGENT_RESTIC_PROGRAM_H

#include "proto/core/core.h"

/* Returns the path of a suitable restic: $COVEY_RESTIC, or else the first on the search path of the host's tools.
 * Otherwise returns NULL with FAILED_PRECONDITION and a text that says how to get one. The caller frees the path. */
char *restic_find(struct error *err);
/* The same check. *version is NULL if there is no restic; the caller frees it, after a failure too. */
int host_restic_check(char **version, struct error *err);

#endif
