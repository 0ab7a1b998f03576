/* Keys of pools that can be set only when all members have been upgraded. */
#ifndef COVEY_SERVER_SERVICES_POOLS_NEWER_KEYS_H
#define COVEY_SERVER_SERVICES_POOLS_NEWER_KEYS_H

#include "proto/core/core.h"

/* pool_key_check() for a value that a request sets, which also refuses what an older member does not know. */
int pool_key_check_request(const char *driver, const char *name, const char *value, struct error *err);

#endif
