/* Update masks; docs/reference/updates.md has the rules. Pure.
 *
 * The dispatcher reduces each request to what its mask names, so a handler only merges the request's maps into the
 * stored ones, inside its transaction, and asks mask_has() about the other fields. */
#ifndef COVEY_SERVER_BASE_MASK_H
#define COVEY_SERVER_BASE_MASK_H

#include "server/model/keys/mask_paths.h"

struct device_set;

/* Validates the mask of a gRPC client's request, and removes the lists, messages and map entries that it does not
 * name. A masked key that a map of strings lacks is added with "", which removes it. A masked key's map is added to the
 * mask. Does nothing without a mask or with an empty one, and may be called again. Allocates from `arena`. */
int mask_apply(ProtobufCMessage *request, struct arena *arena, struct error *err);
/* For a mask that lists the keys of a PATCH body. Those name only whole fields, and unknown ones are ignored. */
void mask_drop_keys(ProtobufCMessage *request);

/* Removes the devices that the mask names singly, before those of the request are added. `mask` may be NULL. */
void mask_remove_devices(const Google__Protobuf__FieldMask *mask, struct device_set *devices, struct arena *arena);

#endif
