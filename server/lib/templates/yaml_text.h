/* Converts between YAML and jansson's values. Pure; any thread. */
#ifndef COVEY_SERVER_TEMPLATES_YAML_TEXT_H
#define COVEY_SERVER_TEMPLATES_YAML_TEXT_H

#include "proto/core/core.h"
#include <jansson.h>

enum {
    YAML_DEPTH_MAX = 32, /* of nested lists and maps */
    YAML_SCALAR_BYTES_MAX = 64 << 10,
};
struct yaml_limits {
    const char *what; /* the file's name, for errors */
    size_t bytes;
    unsigned events; /* scalars, lists and maps */
    bool aliases;    /* resolve aliases, which count as their expansion; otherwise they are refused */
};

/* Reads the first document, or NULL if there is none. All scalars become strings as written, except an unquoted null.
 * The caller releases *out. */
int yaml_read(const char *yaml, size_t len, const struct yaml_limits *limits, json_t **out, struct error *err);
/* Appends to `yaml`. Output larger than `bytes_max` is an error. */
int yaml_write(const json_t *value, const char *what, size_t bytes_max, struct buf *yaml, struct error *err);
/* Returns a YAML or JSON scalar as a string, or NULL for other values. The caller releases it. */
json_t *yaml_text(const json_t *value);

#endif
