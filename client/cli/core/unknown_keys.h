/* Warnings about the keys of a YAML document that the API ignores. */
#ifndef COVEY_CLI_UNKNOWN_KEYS_H
#define COVEY_CLI_UNKNOWN_KEYS_H

#include <jansson.h>

/* Prints a warning for each key, at any depth, that the response of the method `get` lacks. `document` may be NULL. */
void unknown_keys_warn(const char *get, const json_t *document);

#endif
