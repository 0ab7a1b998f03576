/* Converts a list from the wire format to JSON, one element at a time. Pure; any thread. */
#ifndef COVEY_RPC_CODEC_LIST_H
#define COVEY_RPC_CODEC_LIST_H

#include "codec.h"

/* The field `name` if it is a list of messages, and else NULL. */
const struct field_info *codec_list_field(const ProtobufCMessageDescriptor *descriptor, const char *name);

/* The size of the whole fields at the start of a packed message. A list can be cut there and converted in parts. */
size_t codec_list_whole_fields(const uint8_t *data, size_t len);
/* Appends each element of the list `field` in a packed message, preceded by a comma. An element's text is what
 * codec_unpack_answer() and codec_to_json() would give; the message's other fields are skipped unchecked. Fails with
 * STATUS_INVALID_ARGUMENT. */
int codec_list_to_json(const struct field_info *field, const uint8_t *data, size_t len, struct buf *out,
                       struct error *err);

#endif
