/* See unknown_keys.h. The YAML parser limits the depth of the recursion. */
#include "unknown_keys.h"

#include "client/lib/client.h"
#include "proto/core/hint.h"
#include "proto/rpc/codec.h"
#include "proto/rpc/registry.h"

static int check_message(const struct message_info *message, const json_t *value, const char *path, struct arena *arena,
                         struct error *err);

static const struct field_info *find_field(const struct message_info *message, const char *key, size_t distance)
{
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const struct field_info *field = &message->fields[i];
        if (field->message != NULL && field->message->json_flatten) {
            field = find_field(field->message, key, distance);
        }
        if (field != NULL && edit_distance(field->json_name, key) <= distance) {
            return field;
        }
    }
    return NULL;
}

static int check_field(const struct field_info *field, const json_t *value, const char *path, struct arena *arena,
                       struct error *err)
{
    if (field->is_map) {
        const char *key = NULL;
        json_t *item = NULL;
        json_object_foreach((json_t *)value, key, item)
        {
            const char *below = arena_printf(arena, "%s.%s", path, key);
            if (check_message(field->message->fields[1].message, item, below, arena, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
        return STATUS_OK;
    }
    if (field->field->label != PROTOBUF_C_LABEL_REPEATED) {
        return check_message(field->message, value, path, arena, err);
    }
    for (size_t i = 0; i < json_array_size(value); i++) {
        const char *below = arena_printf(arena, "%s[%zu]", path, i);
        if (check_message(field->message, json_array_get(value, i), below, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int check_message(const struct message_info *message, const json_t *value, const char *path, struct arena *arena,
                         struct error *err)
{
    if (message == NULL || message->kind != MESSAGE_PLAIN) {
        return STATUS_OK;
    }
    if (message->json_list) {
        return check_field(&message->fields[0], value, path, arena, err);
    }
    const char *key = NULL;
    json_t *item = NULL;
    json_object_foreach((json_t *)value, key, item)
    {
        const char *below = arena_printf(arena, "%s%s%.64s", path, *path != '\0' ? "." : "", key);
        const struct field_info *field = find_field(message, key, 0);
        if (field == NULL) {
            const struct field_info *similar = *path != '\0' ? find_field(message, key, HINT_DISTANCE_MAX) : NULL;
            error_set(err, STATUS_INVALID_ARGUMENT, "Unknown key \"%s\"", below);
            return similar != NULL ? error_hint(err, "did you mean \"%s\"?", similar->json_name)
                                   : error_hint_fields(err, message->descriptor);
        }
        if (check_field(field, item, below, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int unknown_keys_check(const char *get, const json_t *document, struct error *err)
{
    const struct method *method = client_method(get, err);
    if (method == NULL) {
        return (int)err->code;
    }
    const struct message_info *output = registry_message(method->output);
    json_t *rest = json_copy((json_t *)document), *item = NULL;
    const char *key = NULL;
    json_object_foreach((json_t *)document, key, item)
    {
        if (find_field(output, key, 0) == NULL &&
            (codec_has_field(method->input, key) || codec_has_field(method->output, key))) {
            json_object_del(rest, key);
        }
    }
    struct arena arena;
    arena_init(&arena);
    const int status = check_message(output, rest, "", &arena, err);
    arena_clear(&arena);
    json_decref(rest);
    return status;
}
