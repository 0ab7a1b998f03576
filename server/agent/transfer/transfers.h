/* Starts, stops and binds the part of the agent that copies, sends and archives volumes. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_TRANSFERS_H
#define COVEY_SERVER_AGENT_TRANSFER_TRANSFERS_H

#include "server/agent/system/specs.h"

void transfers__init(struct host *host);
/* Expires idle migrations and cached streams. The watcher thread calls it about every second. */
void transfers__tick(struct host *host);
/* Interrupts migrations and backups. */
void transfers__stop_all(struct host *host);
void transfers__free(struct host *host);
void transfers__bind(struct host *host);

#endif
