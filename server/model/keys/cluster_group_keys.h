/* The names and configuration keys of cluster groups. Pure. */
#ifndef COVEY_SERVER_MODEL_CLUSTER_GROUP_KEYS_H
#define COVEY_SERVER_MODEL_CLUSTER_GROUP_KEYS_H

#include "key_table.h"

/* Formats of key names. The argument is an architecture's canonical name, such as "x86_64". */
#define GROUP_CPU_BASELINE_KEY "instances.vm.cpu.%s.baseline"
#define GROUP_CPU_FLAGS_KEY "instances.vm.cpu.%s.flags"

extern const struct key_table cluster_group_keys;

int group_name_check(const char *name, struct error *err);
int cluster_group_key_check(const char *name, const char *value, struct error *err);

#endif
