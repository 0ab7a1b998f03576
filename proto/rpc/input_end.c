/* See input_end.h. */
#include "input_end.h"

#include "data_field.h"

static const ProtobufCFieldDescriptor *promise_field(const ProtobufCMessageDescriptor *type)
{
    return protobuf_c_message_descriptor_get_field_by_name(type, "explicit_end");
}

static const ProtobufCFieldDescriptor *final_field(const ProtobufCMessageDescriptor *type)
{
    if (promise_field(type) == NULL) {
        return NULL;
    }
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(type, "end");
    return field != NULL ? field : protobuf_c_message_descriptor_get_field_by_name(type, "close_stdin");
}

static bool flag_is_set(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field)
{
    return field != NULL && *(const protobuf_c_boolean *)((const char *)message + field->offset) != 0;
}

static void flag_set(ProtobufCMessage *message, const ProtobufCFieldDescriptor *field)
{
    covey_assert(field->type == PROTOBUF_C_TYPE_BOOL);
    *(protobuf_c_boolean *)((char *)message + field->offset) = true;
}

bool input_end_is_final(const ProtobufCMessage *message)
{
    return flag_is_set(message, final_field(message->descriptor));
}

int input_end_note(struct input_end *end, const ProtobufCMessage *message, struct error *err)
{
    if (end->seen) {
        return error_invalid(err, "end", "end is allowed only in the last message");
    }
    if (message != NULL) {
        end->promised = end->promised || flag_is_set(message, promise_field(message->descriptor));
        end->seen = input_end_is_final(message);
    }
    return STATUS_OK;
}

int input_end_check(const struct input_end *end, const struct rpc_call *call, int status, struct error *err)
{
    if (status != STATUS_OUT_OF_RANGE) {
        return status;
    }
    if (rpc_call_cancelled(call)) {
        return error_set(err, STATUS_CANCELLED, "The upload was interrupted");
    }
    if (end->promised && !end->seen) {
        return error_set(err, STATUS_CANCELLED, "The upload was interrupted before its last message");
    }
    return STATUS_OK;
}

void input_end_promise(ProtobufCMessage *first)
{
    const ProtobufCFieldDescriptor *field = promise_field(first->descriptor);
    if (field != NULL) {
        flag_set(first, field);
    }
}

ProtobufCMessage *input_end_message_new(const ProtobufCMessageDescriptor *type)
{
    const ProtobufCFieldDescriptor *field = final_field(type);
    if (field == NULL) {
        return NULL;
    }
    ProtobufCMessage *message = data_message_new(type);
    flag_set(message, field);
    return message;
}
