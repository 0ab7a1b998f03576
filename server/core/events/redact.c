/* See redact.h. */
#include "redact.h"

#include <stdcountof.h>
#include <string.h>

typedef Google__Protobuf__Struct object;
typedef Google__Protobuf__Struct__FieldsEntry field;

static bool is_harmless_result(const char *key)
{
    static const char *const keys[] = {"fingerprint", "size", "refreshed", "return", "interactive", "instances"};
    for (size_t i = 0; i < countof(keys); i++) {
        if (strcmp(key, keys[i]) == 0) {
            return true;
        }
    }
    const char *suffix = strrchr(key, '_');
    return str_eq(suffix, "_progress");
}

static bool is_harmless_context(const char *key)
{
    return strcmp(key, "command") != 0; /* arguments often contain passwords */
}

static object *filter_object(const object *in, bool (*keeps)(const char *key), struct arena *arena)
{
    object *out = arena_memdup(arena, in, sizeof *in);
    out->fields = arena_alloc(arena, (in->n_fields + 1) * sizeof(field *));
    out->n_fields = 0;
    for (size_t i = 0; i < in->n_fields; i++) {
        if (keeps == NULL || keeps(in->fields[i]->key)) {
            out->fields[out->n_fields++] = in->fields[i];
        }
    }
    return out;
}

/* Filters the object that is the value of the field `name`. */
static object *filter_field(const object *in, const char *name, bool (*keeps)(const char *key), struct arena *arena)
{
    object *out = filter_object(in, NULL, arena);
    for (size_t i = 0; i < out->n_fields; i++) {
        const Google__Protobuf__Value *value = out->fields[i]->value;
        if (strcmp(out->fields[i]->key, name) == 0 && value != NULL &&
            value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_STRUCT_VALUE) {
            field *copy = out->fields[i] = arena_memdup(arena, out->fields[i], sizeof *copy);
            copy->value = arena_memdup(arena, value, sizeof *value);
            copy->value->struct_value = filter_object(value->struct_value, keeps, arena);
        }
    }
    return out;
}

object *redact_operation_metadata(const object *metadata, struct arena *arena)
{
    return metadata != NULL ? filter_object(metadata, is_harmless_result, arena) : NULL;
}

object *redact_event_metadata(const Covey__V1__Event *event, struct arena *arena)
{
    if (event->metadata == NULL) {
        return NULL;
    }
    return str_eq(event->type, "operation") ? filter_field(event->metadata, "metadata", is_harmless_result, arena)
                                            : filter_field(event->metadata, "context", is_harmless_context, arena);
}
