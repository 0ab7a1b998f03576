/* Frees the data of dropped volumes in the background. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_REMOVAL_H
#define COVEY_SERVER_AGENT_STORAGE_REMOVAL_H

#include "server/agent/storage/drivers/drivers.h"

/* Allows the removal thread to run, once the agent has started. */
void removal__start(struct host *host);
/* Reports that there is a volume to remove. */
void removal__wake(struct host *host);
/* Repeats failed removals after a while. Call it about every second; it does not block. */
void removal__tick(struct host *host);
/* Before a whole volume arrives in a pool that is more than half full: waits for a limited time until the space of
 * dropped volumes is free. */
void removal__await_space(const struct pool *pool);
/* Whether that function would wait now. May block. */
bool removal__frees_space(const struct pool *pool);

#endif
