/* The stored configuration of cluster groups; model/keys/cluster_group_keys.c has the keys. All functions run inside
 * a transaction. */
#ifndef COVEY_SERVER_CLUSTER_GROUP_CONFIG_H
#define COVEY_SERVER_CLUSTER_GROUP_CONFIG_H

#include "server/core/base/settings.h"

/* The result lives in the arena. It is empty for an unknown group. */
int group_config_load(struct sql *sql, const char *group, struct settings *config, struct arena *arena,
                      struct error *err);
/* Validates and applies `changes`, in which an empty value removes a key. With `replace`, no other key remains. */
int group_config_change(struct sql *sql, const char *group, const struct settings *changes, bool replace,
                        struct arena *arena, struct error *err);

#endif
