/* Converts between YAML and jansson's values. Pure; any thread. */
#ifndef COVEY_SERVER_LIB_YAML_YAML_JSON_H
#define COVEY_SERVER_LIB_YAML_YAML_JSON_H

#include "proto/core/core.h"

#include <jansson.h>

struct yaml_limits {
    const char *what; /* the file's name, for errors */
    size_t bytes;
    unsigned events; /* scalars, and the starts and ends of lists and maps */
    bool aliases;    /* apply aliases, which count as their expansion, and merge keys; otherwise aliases are refused */
};

/* Reads the first document of an untrusted file, or NULL if there is none. All scalars become strings as written,
 * except an unquoted null. The caller releases *out. */
int yaml_read(const char *yaml, size_t len, const struct yaml_limits *limits, json_t **out, struct error *err);
/* Reads the first document that a user has written, or null if there is none. Returns NULL after an error.
 *
 * An unquoted scalar gets a type other than string only if its text can be restored from the value: true, false, null,
 * and integers as JSON writes them. Everything else (yes, 0755, 1e3, 2024-01-01) stays a string, which
 * codec_from_written() interprets by the field's type. With `strict`, a repeated key is an error. Otherwise its last
 * value counts. */
json_t *yaml_parse(const char *yaml, size_t len, bool strict, struct error *err);

/* Appends text for users, which quotes the strings that a reader would take for a number, boolean or null. */
void yaml_write(const json_t *value, struct buf *out);
/* Appends a file for other programs, which quotes every string but a word or a path. More than `bytes_max` is an
 * error. */
int yaml_write_file(const json_t *value, const char *what, size_t bytes_max, struct buf *out, struct error *err);

/* Returns a YAML or JSON scalar as a string, or NULL for other values. The caller releases it. */
json_t *yaml_text(const json_t *value);

#endif
