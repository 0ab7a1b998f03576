/* metadata.yaml of images and instances. Pure; any thread. */
#ifndef COVEY_SERVER_TEMPLATES_METADATA_H
#define COVEY_SERVER_TEMPLATES_METADATA_H

#include "proto/core/core.h"
#include <jansson.h>

enum {
    METADATA_BYTES_MAX = 1 << 20,
    METADATA_EVENTS_MAX = 200000, /* scalars, lists and maps */
    METADATA_PROPERTIES_MAX = 1000,
    METADATA_TEMPLATES_MAX = 1000,
};

/* Parses the text into the API's form: "architecture", "creation_date", "expiry_date", "properties" and "templates"
 * (path -> "when", "create_only", "template", "properties"). All these keys are always present, and unknown ones are
 * dropped. If a key occurs twice, the last one counts. The caller releases *out. */
int metadata_read(const char *yaml, size_t len, json_t **out, struct error *err);
/* Checks and completes the same object from a client. */
int metadata_check(const json_t *given, json_t **out, struct error *err);
/* Appends it to `yaml` as YAML. */
int metadata_write(const json_t *metadata, struct buf *yaml, struct error *err);

#endif
