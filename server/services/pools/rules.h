/* Rules of storage pools: names, drivers, keys (spec/api.md 9.2). Pure. */
#ifndef COVEY_SERVER_POOLS_RULES_H
#define COVEY_SERVER_POOLS_RULES_H

#include "proto/core/error.h"
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { POOL_VALUE_BYTES_MAX = 4096, POOL_KEYS_MAX = 256, POOL_NAME_BYTES_MAX = 63 };

/* Of all members: whose an OSD pool is. */
#define POOL_CEPH_ID "volatile.ceph.id"

bool pool_driver_remote(const char *driver); /* all members see the same volumes */
#define POOL_REMOTE "driver = 'ceph'"            /* the same in a query, behind the table's name and a dot */
int pool_name_check(const char *name, struct error *err);
int pool_driver_check(const char *driver, struct error *err); /* `Unknown driver`; known ones that a host lacks are refused by its agent */
bool pool_key_member(const char *key);                        /* may differ per member */
int pool_key_check(const char *driver, const char *key, const char *value, struct error *err);

#endif
