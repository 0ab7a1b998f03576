/* YAML as jansson's values and back. Pure; any thread. */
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
    unsigned events; /* texts, lists and maps */
    bool aliases;    /* are resolved, and count as the text that they stand for; else they are refused */
};

/* The first document; NULL when there is none. All scalars are texts, as they are written, but for a plain null. The
 * caller releases *out. */
int yaml_read(const char *yaml, size_t len, const struct yaml_limits *limits, json_t **out, struct error *err);
/* Added to `yaml`; one of more than `bytes_max` is an error. */
int yaml_write(const json_t *value, const char *what, size_t bytes_max, struct buf *yaml, struct error *err);
/* A scalar as text, whether it came from YAML or from JSON; NULL for others. Released by the caller. */
json_t *yaml_text(const json_t *value);

#endif
