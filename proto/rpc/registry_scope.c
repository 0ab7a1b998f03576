/* Checks at startup that the API definition declares a sufficient scope for every method. Pure. */
#include "registry.h"

#include <stdio.h>
#include <string.h>

enum {
    MESSAGE_DEPTH = 4,    /* maximum nesting of a project field in a request */
    FIELD_PATH_MAX = 256, /* bytes of a dotted name */
};

static bool is_named(const struct method *method, const char *path)
{
    for (size_t i = 0; i < method->project_field_count; i++) {
        if (strcmp(method->project_fields[i], path) == 0) {
            return true;
        }
    }
    return false;
}

/* Whether the dotted name `path` is a string field of the message. */
static bool has_text(const ProtobufCMessageDescriptor *message, const char *path)
{
    size_t len = strcspn(path, ".");
    for (unsigned i = 0; i < message->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->fields[i];
        if (strlen(field->name) != len || strncmp(field->name, path, len) != 0 ||
            field->label == PROTOBUF_C_LABEL_REPEATED) {
            continue;
        }
        if (path[len] == '\0') {
            return field->type == PROTOBUF_C_TYPE_STRING;
        }
        return field->type == PROTOBUF_C_TYPE_MESSAGE && has_text(field->descriptor, path + len + 1);
    }
    return false;
}

/* Finds the first `project` field, at any depth, that the dispatcher does not check. */
static bool has_unnamed_project(const struct method *method, const ProtobufCMessageDescriptor *message,
                                const char *above, int depth)
{
    for (unsigned i = 0; i < message->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->fields[i];
        char path[FIELD_PATH_MAX];
        snprintf(path, sizeof path, "%s%s%s", above, *above != '\0' ? "." : "", field->name);
        if (field->type == PROTOBUF_C_TYPE_STRING && strcmp(field->name, "project") == 0 && !is_named(method, path)) {
            return true;
        }
        if (field->type == PROTOBUF_C_TYPE_MESSAGE && depth < MESSAGE_DEPTH &&
            has_unnamed_project(method, field->descriptor, path, depth + 1)) {
            return true;
        }
    }
    return false;
}

const char *registry_scope_fault(const struct method *method)
{
    bool by_project = method->scope == RPC_SCOPE_PROJECT || method->scope == RPC_SCOPE_PUBLIC;
    if (method->access == RPC_ACCESS_CLOSED || method->access == RPC_ACCESS_MEMBER ||
        strncmp(method->path, "/covey.", 7) != 0) {
        return NULL;
    }
    if (method->scope == RPC_SCOPE_UNSAID) {
        if (method->access != RPC_ACCESS_ADMIN) {
            return "does not say what restricted clients may do with it";
        }
        return has_unnamed_project(method, method->input, "", 0)
                   ? "has a field `project` and does not say what it means"
                   : NULL;
    }
    for (size_t i = 0; by_project && i < method->project_field_count; i++) {
        if (!has_text(method->input, method->project_fields[i])) {
            return "names a project by a field that its request does not have";
        }
    }
    return by_project && has_unnamed_project(method, method->input, "", 0)
               ? "has a field `project` that is not among its project_fields"
               : NULL;
}
