/* The partition table of a machine's root disk. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_PARTITION_TABLE_H
#define COVEY_SERVER_AGENT_STORAGE_PARTITION_TABLE_H

#include "server/agent/system/specs.h"

/* Call this after the disk of the volume has grown, unless a guest is using it. Moves a backup GPT to the new end. */
int partition_table__follow_growth(struct host *host, const char *volume, struct error *err);

#endif
