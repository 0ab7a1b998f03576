/* Volumes that lie in a volume (subvolumes of btrfs), when its files travel to another server: they are told beforehand, and made there before
 * the files come, where the pool's driver has such. */
#ifndef COVEY_SERVER_HOST_INNER_H
#define COVEY_SERVER_HOST_INNER_H

#include "server/agent/system/specs.h"
#include <jansson.h>

/* A list as it is told; NULL: there are none. Caller releases. */
json_t *inner__describe(struct host *host, const PoolSpec *spec, const char *volume);
/* Makes those that `told` names, and opens all to changes. What cannot be made becomes a folder. */
void inner__prepare(struct host *host, const PoolSpec *spec, const char *volume, const json_t *told);
/* Those that may only be read at the sender may only be read here. */
int inner__finish(struct host *host, const PoolSpec *spec, const char *volume, const json_t *told, struct error *err);

#endif
