/* Converts a list from the wire format to JSON, one element at a time. Pure; any thread. */
#ifndef COVEY_RPC_CODEC_LIST_H
#define COVEY_RPC_CODEC_LIST_H

#include "codec.h"

/* The field `name` if it is a list of messages, and else NULL. */
const struct field_info *codec_list_field(const ProtobufCMessageDescriptor *descriptor, const char *name);

/* One conversion. Set `field` and zero the rest. */
struct codec_list {
    const struct field_info *field;
    struct buf pending; /* the beginning of a field whose end has not been added yet */
    bool has_elements;
};

/* Takes the next bytes of the packed message, and appends the JSON of the list's elements that they complete.
 * The whole text is what codec_unpack_answer() and codec_field_to_json() would give; the message's other fields are
 * skipped unchecked. Fails with STATUS_INVALID_ARGUMENT. */
int codec_list_add(struct codec_list *list, const uint8_t *data, size_t len, struct buf *out, struct error *err);
/* Ends the text, and frees the conversion's memory. Must be called after an error too. */
int codec_list_end(struct codec_list *list, struct buf *out, struct error *err);

#endif
