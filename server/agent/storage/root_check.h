/* Checks a new size of a root disk without changing anything. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_ROOT_CHECK_H
#define COVEY_SERVER_AGENT_STORAGE_ROOT_CHECK_H

#include "server/agent/system/specs.h"

struct host;

/* Refuses what volumes__root_limit() would refuse, as far as that can be known. *taken has the disk space that the
 * other volumes of the same change would take from the pool, and grows by that of this one. */
int root_check__size(struct host *host, const InstanceSpec *spec, bool is_running, int64_t *taken, struct error *err);

#endif
