/* See unknown_keys.h. The YAML parser limits the depth of the recursion. */
#include "unknown_keys.h"

#include "client/lib/client.h"
#include "proto/core/hint.h"
#include "proto/rpc/registry.h"
#include "terminal.h"
#include <stdio.h>
#include <stdlib.h>

static void check_message(const struct message_info *message, const json_t *value, const char *path,
                          struct arena *arena);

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

static void check_field(const struct field_info *field, const json_t *value, const char *path, struct arena *arena)
{
    if (field->is_map) {
        const char *key = NULL;
        json_t *item = NULL;
        json_object_foreach((json_t *)value, key, item)
        {
            check_message(field->message->fields[1].message, item, arena_printf(arena, "%s.%s", path, key), arena);
        }
    } else if (field->field->label == PROTOBUF_C_LABEL_REPEATED) {
        for (size_t i = 0; i < json_array_size(value); i++) {
            check_message(field->message, json_array_get(value, i), arena_printf(arena, "%s[%zu]", path, i), arena);
        }
    } else {
        check_message(field->message, value, path, arena);
    }
}

static void check_message(const struct message_info *message, const json_t *value, const char *path,
                          struct arena *arena)
{
    if (message == NULL || message->kind != MESSAGE_PLAIN) {
        return;
    }
    if (message->json_list) {
        check_field(&message->fields[0], value, path, arena);
        return;
    }
    const char *key = NULL;
    json_t *item = NULL;
    json_object_foreach((json_t *)value, key, item)
    {
        const char *below = arena_printf(arena, "%s%s%s", path, *path != '\0' ? "." : "", key);
        const struct field_info *field = find_field(message, key, 0);
        if (field != NULL) {
            check_field(field, item, below, arena);
            continue;
        }
        const struct field_info *similar = find_field(message, key, HINT_DISTANCE_MAX);
        char *shown = terminal_escaped(below);
        fprintf(stderr, "Warning: the unknown key \"%s\" is ignored%s\n", shown,
                similar != NULL ? arena_printf(arena, "; did you mean \"%s\"?", similar->json_name) : "");
        free(shown);
    }
}

void unknown_keys_warn(const char *get, const json_t *document)
{
    const struct method *method = client_method(get, ERROR_IGNORED);
    covey_assert(method != NULL);
    struct arena arena;
    arena_init(&arena);
    check_message(registry_message(method->output), document, "", &arena);
    arena_clear(&arena);
}
