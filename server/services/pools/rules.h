/* Rules of storage pools: names, drivers, keys (spec/api.md 9.2). Pure. */
#ifndef COVEY_SERVER_POOLS_RULES_H
#define COVEY_SERVER_POOLS_RULES_H

#include "server/model/storage/storage_keys.h"
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { POOL_KEYS_MAX = 256, POOL_NAME_BYTES_MAX = 63 };

/* Of all members: whose an OSD pool is. */
#define POOL_CEPH_ID "volatile.ceph.id"

int pool_name_check(const char *name, struct error *err);
int pool_driver_check(const char *driver, struct error *err); /* `Unknown driver`; known ones that a host lacks are refused by its agent */

#endif
