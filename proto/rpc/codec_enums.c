/* Sets the enum fields that repeat a string field. Handlers fill only the string, and rpc__pack() calls this for every
 * response. A response can be shared between threads, so it is copied instead of changed. Pure; thread: any. */
#include "codec_private.h"

#include <string.h>

/* Compares a part of an enum value's name, such as VIRTUAL_MACHINE, with a text, such as "virtual-machine". */
static bool spells(const char *name, const char *text)
{
    for (; *name != '\0'; name++, text++) {
        const bool is_lower_case = *name >= 'A' && *name <= 'Z' && *text == *name - 'A' + 'a';
        if (*text != *name && !is_lower_case && !(*name == '_' && *text == '-')) {
            return false;
        }
    }
    return *text == '\0';
}

int codec_enum_of(const ProtobufCEnumDescriptor *type, const char *text)
{
    if (str_empty(text)) {
        return 0;
    }
    /* The first value is PREFIX_UNSPECIFIED, and `buf lint` ensures that all others have this prefix. */
    const size_t prefix = strlen(type->values[0].name) - strlen("UNSPECIFIED");
    for (unsigned i = 1; i < type->n_values; i++) {
        if (spells(type->values[i].name + prefix, text)) {
            return type->values[i].value;
        }
    }
    return 0;
}

static ProtobufCMessage *copy_with_enums(const struct message_info *info, const ProtobufCMessage *message,
                                         struct arena *arena);

static void replace_elements(const struct field_info *field, ProtobufCMessage *copy, struct arena *arena)
{
    const size_t count = *field_count(copy, field->field);
    if (count == 0) {
        return;
    }
    ProtobufCMessage ***place = field_at(copy, field->field);
    ProtobufCMessage **elements = arena_alloc(arena, count * sizeof(ProtobufCMessage *));
    for (size_t i = 0; i < count; i++) {
        elements[i] = copy_with_enums(field->message, (*place)[i], arena);
    }
    *place = elements;
}

static ProtobufCMessage *copy_with_enums(const struct message_info *info, const ProtobufCMessage *message,
                                         struct arena *arena)
{
    if (message == NULL) {
        return NULL;
    }
    ProtobufCMessage *copy = arena_alloc(arena, info->descriptor->sizeof_message);
    memcpy(copy, message, info->descriptor->sizeof_message);
    for (unsigned i = 0; i < info->descriptor->n_fields; i++) {
        const struct field_info *field = &info->fields[i];
        const bool has_enums = field->message != NULL && field->message->has_enums;
        if (field->enum_of != NULL) {
            const char *text = *(char *const *)field_at(copy, field->enum_of);
            *(int *)field_at(copy, field->field) = codec_enum_of(field->field->descriptor, text);
        } else if (has_enums && field->field->label == PROTOBUF_C_LABEL_REPEATED) {
            replace_elements(field, copy, arena);
        } else if (has_enums && field_is_set(copy, field->field)) {
            ProtobufCMessage **place = field_at(copy, field->field);
            *place = copy_with_enums(field->message, *place, arena);
        }
    }
    return copy;
}

const ProtobufCMessage *codec_with_enums(const ProtobufCMessage *message, struct arena *arena)
{
    const struct message_info *info = registry_message(message->descriptor);
    return info->has_enums ? copy_with_enums(info, message, arena) : message;
}
