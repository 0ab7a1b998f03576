/* See filter_fields.h. */
#include "filter_fields.h"

#include "proto/rpc/registry.h"

#include <string.h>

struct named_field {
    const struct message_info *message;
    const struct field_info *field; /* NULL if there is none */
    const char *name;               /* points into the path */
};

/* In JSON, the fields of such a field's message stand in its place. */
static bool is_flattened(const struct field_info *field)
{
    return field->message != NULL && field->message->json_flatten;
}

static bool is_in_json(const struct field_info *field)
{
    return !field->grpc_only && str_empty(field->header) && !is_flattened(field);
}

static struct named_field first_field_of(const struct message_info *message, const char *path)
{
    const size_t length = strcspn(path, ".");
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const struct field_info *field = &message->fields[i];
        if (strlen(field->json_name) == length && strncmp(field->json_name, path, length) == 0) {
            return (struct named_field){message, field, path};
        }
        if (is_flattened(field)) {
            const struct named_field inner = first_field_of(field->message, path);
            if (inner.field != NULL) {
                return inner;
            }
        }
    }
    return (struct named_field){message, NULL, path};
}

/* Follows the path to its last field, or to the first one that is a map, a list, or missing in JSON. */
static struct named_field find_field(const struct message_info *message, const char *path)
{
    const struct named_field found = first_field_of(message, path);
    const struct field_info *field = found.field;
    const char *dot = strchr(path, '.');
    if (field == NULL || dot == NULL || !is_in_json(field) || field->message == NULL ||
        field->message->kind != MESSAGE_PLAIN || field->field->label == PROTOBUF_C_LABEL_REPEATED) {
        return found;
    }
    return find_field(field->message, dot + 1);
}

static bool has_enum(const struct named_field *found)
{
    for (unsigned i = 0; i < found->message->descriptor->n_fields; i++) {
        if (found->message->fields[i].enum_of == found->field->field) {
            return true;
        }
    }
    return false;
}

/* Elsewhere, a value such as "*.example.com" or "draft (old" is a text that released programs search for. That includes
 * the names of volumes, which can have any punctuation. */
static bool takes_only_patterns(const struct named_field *found)
{
    const char *name = found->field->json_name;
    if (str_eq(name, "name")) {
        return !str_eq(found->message->descriptor->name, "covey.v1.StorageVolume");
    }
    return str_eq(name, "id") || str_eq(name, "uuid") || str_eq(name, "fingerprint") || has_enum(found);
}

int filter_field_check(const ProtobufCMessageDescriptor *type, const char *path, const char *pattern_fault,
                       struct error *err)
{
    const struct named_field found = find_field(registry_message(type), path);
    if (found.field == NULL) {
        return STATUS_OK;
    }
    if (found.field->enum_of != NULL) {
        return error_invalid(err, "filter",
                             "Invalid filter: \"%.100s\" cannot be filtered; use \"%.*s%s\" with its text", path,
                             (int)(found.name - path), path, found.field->enum_of->name);
    }
    if (is_flattened(found.field)) {
        return error_invalid(err, "filter",
                             "Invalid filter: \"%.100s\" cannot be filtered; name the field without \"%s.\"", path,
                             found.field->json_name);
    }
    if (!is_in_json(found.field)) {
        return error_invalid(err, "filter",
                             "Invalid filter: \"%.100s\" cannot be filtered; use a field that REST also returns%s",
                             path, codec_has_field(type, "status") ? ", such as \"status\"" : "");
    }
    if (pattern_fault != NULL && takes_only_patterns(&found)) {
        return error_invalid(err, "filter",
                             "Invalid filter: the value for \"%.100s\" must be a regular expression: %s. Write .* for "
                             "any text, and a backslash before a literal punctuation character",
                             path, pattern_fault);
    }
    return STATUS_OK;
}
