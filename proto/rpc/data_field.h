/* For code that handles the messages of several streams, each of which has its content in a bytes field `data`. */
#ifndef COVEY_PROTO_RPC_DATA_FIELD_H
#define COVEY_PROTO_RPC_DATA_FIELD_H

#include "proto/core/core.h"
#include <protobuf-c/protobuf-c.h>

static inline ProtobufCBinaryData *data_field(ProtobufCMessage *message)
{
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(message->descriptor, "data");
    covey_assert(field != NULL && field->type == PROTOBUF_C_TYPE_BYTES);
    return (ProtobufCBinaryData *)((char *)message + field->offset);
}

/* Returns an empty message of this type. The caller frees it with free(). */
static inline ProtobufCMessage *data_message_new(const ProtobufCMessageDescriptor *descriptor)
{
    ProtobufCMessage *message = xmalloc(descriptor->sizeof_message);
    protobuf_c_message_init(descriptor, message);
    return message;
}

#endif
