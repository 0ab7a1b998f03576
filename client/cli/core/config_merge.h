/* Lets commands that run at the same time change different parts of the client's configuration file. */
#ifndef COVEY_CLIENT_CLI_CORE_CONFIG_MERGE_H
#define COVEY_CLIENT_CLI_CORE_CONFIG_MERGE_H

#include <jansson.h>

/* Applies the differences between the objects `before` and `after` to the object `current`. */
void config_merge(json_t *current, const json_t *before, const json_t *after);

#endif
