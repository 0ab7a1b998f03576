/* Nested volumes (btrfs subvolumes) in a migration. The sender lists them first, and the receiver creates them before
 * the files arrive, if its driver supports them. */
#ifndef COVEY_SERVER_AGENT_STORAGE_INNER_H
#define COVEY_SERVER_AGENT_STORAGE_INNER_H

#include "server/agent/system/specs.h"
#include <jansson.h>

/* Returns the list to send, or NULL if there are none. The caller releases it. */
json_t *inner__describe(struct host *host, const PoolSpec *spec, const char *volume);
/* Creates the nested volumes that `told` lists and makes all of them writable. One that cannot be created becomes a
 * directory. Unless `quota` is 0, they share the volume's limit. */
int inner__prepare(struct host *host, const PoolSpec *spec, const char *volume, const json_t *told, int64_t quota,
                   struct error *err);
/* Makes those read-only that are read-only at the sender. */
int inner__finish(struct host *host, const PoolSpec *spec, const char *volume, const json_t *told, struct error *err);

#endif
