/* The storage drivers, and validation of the keys of pools and custom volumes. Pure. */
#ifndef COVEY_SERVER_MODEL_STORAGE_KEYS_H
#define COVEY_SERVER_MODEL_STORAGE_KEYS_H

#include "server/model/keys/key_table.h"

enum { POOL_VALUE_BYTES_MAX = 4096 };

/* The storage drivers are pool_keys.variants. With a remote driver, all members see the same volumes. */
bool pool_driver_remote(const char *driver);
/* These remote drivers give a volume to one member at a time. */
bool pool_driver_exclusive(const char *driver);
/* The others let several members use a volume at once, and hold only custom volumes. */
bool pool_driver_concurrent(const char *driver);
/* The first two tests in SQL; they follow a table's name and a dot. */
#define POOL_REMOTE "driver IN ('ceph', 'cephfs', 'nfs')"
#define POOL_EXCLUSIVE "driver = 'ceph'"
/* Set for the agent in the pool of a concurrent volume that no instance on another member is using. */
#define POOL_SOLE_USER "volatile.cephfs.sole_user"

bool pool_key_member(const char *name); /* whether each member has its own value */
int pool_key_check(const char *driver, const char *name, const char *value, struct error *err);
/* Accepts the keys of every driver, because a volume keeps its keys when it moves to another pool. */
int volume_key_check(const char *name, const char *value, struct error *err);
/* Refuses a limit of a pool or a volume that is valid, but that covey does not apply. */
int storage_key_check_effect(const char *name, const char *value, struct error *err);

#endif
