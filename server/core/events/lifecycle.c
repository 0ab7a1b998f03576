/* See lifecycle.h. */
#include "lifecycle.h"
#include "proto/core/url.h"

#include <string.h>

static char *metadata_text(const Covey__V1__Event *event, const char *key)
{
    for (size_t i = 0; event->metadata != NULL && i < event->metadata->n_fields; i++) {
        const Google__Protobuf__Struct__FieldsEntry *field = event->metadata->fields[i];
        if (str_eq(field->key, key) && field->value != NULL &&
            field->value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE) {
            return field->value->string_value;
        }
    }
    return "";
}

static char *last_segment(const char *url, struct arena *arena)
{
    const size_t end = strcspn(url, "?");
    size_t start = end;
    while (start > 0 && url[start - 1] != '/') {
        start--;
    }
    if (start <= 1) { /* "/1.0" */
        return "";
    }
    char *name = url_decode(arena, url + start, end - start);
    return utf8_valid(name, strlen(name)) ? name : ""; /* clients cannot parse a message with another string */
}

Covey__V1__LifecycleEvent *events__lifecycle_of(const Covey__V1__Event *event, struct arena *arena)
{
    if (!str_eq(event->type, "lifecycle")) {
        return NULL;
    }
    Covey__V1__LifecycleEvent *lifecycle = arena_alloc(arena, sizeof *lifecycle);
    covey__v1__lifecycle_event__init(lifecycle);
    lifecycle->action = metadata_text(event, "action");
    lifecycle->source = metadata_text(event, "source");
    lifecycle->name = last_segment(lifecycle->source, arena);
    return lifecycle;
}
