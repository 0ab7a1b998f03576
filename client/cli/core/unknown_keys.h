/* Refuses the keys of a YAML document that the API would ignore. A misspelled key would leave out the setting that it
 * stands for, which may be a restriction. */
#ifndef COVEY_CLI_UNKNOWN_KEYS_H
#define COVEY_CLI_UNKNOWN_KEYS_H

#include "proto/core/core.h"

#include <jansson.h>

/* Fails for a key, at any depth, that neither the response nor the request of the method `get` has. `document` may be
 * NULL. */
int unknown_keys_check(const char *get, const json_t *document, struct error *err);

#endif
