/* What an update mask names: whole fields, and single keys of maps as FIELD.KEY or FIELD.`KEY`. Pure. */
#ifndef COVEY_MODEL_MASK_PATHS_H
#define COVEY_MODEL_MASK_PATHS_H

#include "google/protobuf/field_mask.pb-c.h"
#include "proto/core/core.h"

/* Whether `field` is to be changed. No mask (a PUT) changes every field; an empty one none. */
bool mask_has(const Google__Protobuf__FieldMask *mask, const char *field);
/* Whether the mask names a single key of any map. */
bool mask_has_keys(const Google__Protobuf__FieldMask *mask);
/* The keys of the map `field` that the mask names, in `arena`, followed by NULL. Where "" does not remove a key, the
 * handler removes these keys before it merges the request's entries. */
const char **mask_keys(const Google__Protobuf__FieldMask *mask, const char *field, struct arena *arena);

/* The text after "FIELD.", with any backticks. NULL if the path names no key of that field. */
const char *mask_path_key(const char *path, const char *field);
bool mask_key_is_quoted(const char *key);

#endif
