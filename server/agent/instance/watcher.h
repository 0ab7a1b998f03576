/* The thread that notices when containers exit or reboot, and reports status changes in order. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_WATCHER_H
#define COVEY_SERVER_AGENT_INSTANCE_WATCHER_H

#include "server/agent/system/specs.h"

void watcher__init(struct host *host);
/* Starts the thread. It calls `tick` about every second, for the periodic work of higher layers. */
int watcher__start(struct host *host, void (*tick)(struct host *host), struct error *err);
/* In a background thread, catches up with what running containers did while no daemon was watching. */
void watcher__resume_all(struct host *host);
/* Waits for the thread, which ends once host->stopping is set. */
void watcher__join(struct host *host);
/* Ends the WatchInstances streams. */
void watcher__free(struct host *host);

#endif
