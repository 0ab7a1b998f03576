/* Converts between YAML text and JSON values. */
#ifndef COVEY_CLI_CORE_YAML_JSON_H
#define COVEY_CLI_CORE_YAML_JSON_H

#include "client/cli/core/cli.h"

/* With `strict`, a repeated key is an error. Otherwise its last value counts. */
json_t *yaml_parse(const char *text, size_t len, bool strict, struct error *err);
void yaml_write(const json_t *value, struct buf *out);

#endif
