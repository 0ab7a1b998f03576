/* See unsupported.h. docs/reference/parameters.md lists the table, and the parameters that are ignored on purpose. */
#include "unsupported.h"

#include "proto/core/hint.h"

#include <stdcountof.h>
#include <string.h>

enum place { IN_QUERY, IN_HEADER, IN_BODY };

struct unsupported {
    const char *methods[2];
    enum place place;
    const char *name;     /* in a body: a key, or two with a dot; the first of two may hold a list */
    const char *harmless; /* a value that asks for what covey does anyway; may be NULL */
    const char *reason;
};

static const struct unsupported table[] = {
    {{"CreateImage"}, IN_BODY, "format", "unified", "an instance is published as a unified image"},
    {{"CreateImage"}, IN_BODY, "source.copy_aliases", NULL, "name the aliases in \"aliases\""},
    {{"CreateImage"}, IN_BODY, "source.image_registry", NULL, "name the server in source.server"},
    {{"CreateInstance", "RebuildInstance"}, IN_BODY, "source.image_registry", NULL, "name the server in source.server"},
    {{"RenameInstance"}, IN_BODY, "refresh", NULL, "leave it out to move the instance in one step"},
    {{"CreateInstanceBackup", "CreateVolumeBackup"}, IN_BODY, "version", "1", "backups have format version 1"},
    {{"GetInstanceConsoleLog"}, IN_QUERY, "type", "log", "only the console's log can be read"},
    {{"WriteInstanceFile"},
     IN_HEADER,
     GATEWAY_HEADER_PREFIX "modify-perm",
     NULL,
     "an existing file keeps its owner and mode, so delete it first"},
    {{"CreateNetworkForward", "UpdateNetworkForward"},
     IN_BODY,
     "ports.snat",
     NULL,
     "a forward translates only incoming connections"},
    {{"CreateNetworkLoadBalancer", "UpdateNetworkLoadBalancer"},
     IN_BODY,
     "ports.target_pool",
     NULL,
     "name the backends in target_backend"},
    {{"CreateNetworkPeer"}, IN_BODY, "target_integration", NULL, "only networks of this cluster can be peers"},
    {{"CreateProject"}, IN_BODY, "network", NULL, "add a NIC to the project's default profile"},
    {{"CreateProject"}, IN_BODY, "storage", NULL, "add a root disk to the project's default profile"},
    {{"RenameStorageVolume"},
     IN_BODY,
     "source.location",
     NULL,
     "name the volume's member in the parameter target, and its new member in to_member"},
};

static bool applies(const struct unsupported *row, const struct method *method)
{
    return str_eq(row->methods[0], method->name) || str_eq(row->methods[1], method->name);
}

static int refuse(const struct unsupported *row, struct error *err)
{
    static const char *const kinds[] = {[IN_QUERY] = "parameter", [IN_HEADER] = "header", [IN_BODY] = "field"};
    return error_invalid(err, row->name, "The %s \"%s\" is not supported: %s", kinds[row->place], row->name,
                         row->reason);
}

/* A few lists, such as those of log files, hold no resources and lack these parameters. */
static int check_list_parameters(const struct request *r, struct error *err)
{
    static const char *const names[] = {"filter", "page_size", "page_token"};
    const struct method *method = r->match.route->method;
    for (size_t i = 0; i < countof(names) && str_prefix(method->name, "List"); i++) {
        if (!str_empty(request_param(r, names[i])) && !codec_has_field(method->input, names[i])) {
            return refuse(&(struct unsupported){.name = names[i], .reason = "this list does not have it"}, err);
        }
    }
    return STATUS_OK;
}

int unsupported_check_url_and_headers(const struct request *r, struct error *err)
{
    for (size_t i = 0; i < countof(table); i++) {
        const struct unsupported *row = &table[i];
        if (row->place == IN_BODY || !applies(row, r->match.route->method)) {
            continue;
        }
        const char *value = row->place == IN_QUERY ? request_param(r, row->name) : request_header(r, row->name);
        if (!str_empty(value) && !str_eq(value, row->harmless)) {
            return refuse(row, err);
        }
    }
    return check_list_parameters(r, err);
}

static bool has_effect(const struct unsupported *row, const json_t *value)
{
    if (json_is_string(value)) {
        return !str_empty(json_string_value(value)) && !str_eq(json_string_value(value), row->harmless);
    }
    if (json_is_integer(value)) {
        int64_t harmless = 0;
        const bool has_harmless = parse_i64(row->harmless, 0, INT64_MAX, &harmless) == 0;
        return json_integer_value(value) != 0 && (!has_harmless || json_integer_value(value) != harmless);
    }
    return json_is_true(value) || json_object_size(value) > 0 || json_array_size(value) > 0;
}

/* In these objects a missing field allows everything, so a misspelled one must not be ignored. */
static int check_known_fields(const json_t *object, const ProtobufCMessageDescriptor *message, const char *path,
                              struct error *err)
{
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach((json_t *)object, key, value)
    {
        if (!codec_has_field(message, key) && has_effect(&(struct unsupported){0}, value)) {
            error_invalid(err, *path != '\0' ? path : key, "Unknown field \"%.64s\"%s%s", key,
                          *path != '\0' ? " in " : "", path);
            return error_hint_fields(err, message);
        }
    }
    return STATUS_OK;
}

static int check_restricting_fields(const struct method *method, const json_t *body, struct error *err)
{
    if (str_eq(method->name, "CreateCertificate")) {
        return check_known_fields(body, method->input, "", err);
    }
    static const char *const lists[] = {"ingress", "egress"};
    const bool has_rules = str_eq(method->name, "CreateNetworkAcl") || str_eq(method->name, "UpdateNetworkAcl");
    for (size_t i = 0; i < countof(lists) && has_rules; i++) {
        const json_t *rules = json_object_get(body, lists[i]);
        const ProtobufCMessageDescriptor *rule =
            protobuf_c_message_descriptor_get_field_by_name(method->input, lists[i])->descriptor;
        for (size_t k = 0; k < json_array_size(rules); k++) {
            if (check_known_fields(json_array_get(rules, k), rule, lists[i], err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

static bool is_used_in(const struct unsupported *row, const json_t *body)
{
    const char *dot = strchr(row->name, '.');
    if (dot == NULL) {
        return has_effect(row, json_object_get(body, row->name));
    }
    const json_t *outer = json_object_getn(body, row->name, (size_t)(dot - row->name));
    for (size_t i = 0; i < json_array_size(outer); i++) {
        if (has_effect(row, json_object_get(json_array_get(outer, i), dot + 1))) {
            return true;
        }
    }
    return has_effect(row, json_object_get(outer, dot + 1));
}

int unsupported_check_body(const struct request *r, const json_t *body, struct error *err)
{
    for (size_t i = 0; i < countof(table); i++) {
        const struct unsupported *row = &table[i];
        if (row->place == IN_BODY && applies(row, r->match.route->method) && is_used_in(row, body)) {
            return refuse(row, err);
        }
    }
    return check_restricting_fields(r->match.route->method, body, err);
}
