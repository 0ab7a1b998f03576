/* See identifiers.h. */
#include "identifiers.h"

#include "proto/rpc/codec.h"
#include <string.h>

/* The parameters of other paths hold SQL and authorization codes. */
static bool has_object_path(const struct method *method)
{
    return method->rule_count > 0 && str_prefix(method->rules[0].path, "/1.0/");
}

static bool in_path(const struct method *method, const char *field)
{
    for (const char *at = strchr(method->rules[0].path, '{'); at != NULL; at = strchr(at + 1, '{')) {
        if (str_prefix(at + 1, field) && at[1 + strlen(field)] == '}') {
            return true;
        }
    }
    return false;
}

enum field_use { USE_NONE, USE_IDENTIFIES, USE_NAMES_CHILD };

static enum field_use find_use(const struct method *method, const char *field, const char *child_path,
                               bool (*is_recorded)(const struct method *))
{
    enum field_use use = str_eq(field, "name") ? USE_IDENTIFIES : USE_NONE;
    for (unsigned i = 0; i < registry_method_count(); i++) {
        const struct method *other = registry_method(i);
        if (!has_object_path(other) || !is_recorded(other)) {
            continue;
        }
        if (str_eq(other->rules[0].path, child_path)) {
            return USE_NAMES_CHILD;
        }
        if (str_eq(other->service, method->service) &&
            (other->rules[0].body ? in_path(other, field) : codec_has_field(other->input, field))) {
            use = USE_IDENTIFIES;
        }
    }
    return use;
}

static bool has_values(const struct method *method)
{
    for (unsigned i = 0; i < method->input->n_fields; i++) {
        const struct field_info *info = &registry_message(method->input)->fields[i];
        if (info->secret || info->is_map) {
            return true;
        }
    }
    return false;
}

struct audit_identifiers audit__find_identifiers(const struct method *method,
                                                 bool (*is_recorded)(const struct method *), struct arena *arena)
{
    struct audit_identifiers found = {0};
    if (!has_object_path(method)) {
        return found;
    }
    const bool creates = str_prefix(method->name, "Create") || str_prefix(method->name, "Import");
    for (unsigned i = 0; i < method->input->n_fields; i++) {
        const struct field_info *info = &registry_message(method->input)->fields[i];
        const char *field = info->field->name;
        if (info->field->type != PROTOBUF_C_TYPE_STRING || info->field->label == PROTOBUF_C_LABEL_REPEATED ||
            info->secret || str_eq(info->header, "If-Match") || str_eq(field, "project") || in_path(method, field)) {
            continue;
        }
        const enum field_use use =
            find_use(method, field, arena_printf(arena, "%s/{%s}", method->rules[0].path, field), is_recorded);
        if (creates && (str_eq(field, "name") || (use == USE_NAMES_CHILD && !codec_has_field(method->input, "name")))) {
            found.created = field;
        } else if (use != USE_NONE) {
            found.others = arena_grow(arena, (void *)found.others, found.other_count, sizeof *found.others);
            found.others[found.other_count++] = field;
        }
    }
    found.whole_body = method->write && strchr(method->rules[0].path, '{') == NULL && found.created == NULL &&
                       found.other_count == 0 && !has_values(method);
    return found;
}
