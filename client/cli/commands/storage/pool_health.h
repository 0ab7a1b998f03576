/* The part of `covey storage info` that shows the health of a pool's disks. */
#ifndef COVEY_CLI_COMMANDS_STORAGE_POOL_HEALTH_H
#define COVEY_CLI_COMMANDS_STORAGE_POOL_HEALTH_H

#include "client/cli/core/cli.h"

/* Adds the key "health" to `shown`. Adds nothing for a shared pool, for a caller who may not see the hosts' disks, and
 * for a server that lacks the method. */
void pool_health_add(struct cli *cli, struct covey_client *client, const json_t *pool, json_t *shown);

#endif
