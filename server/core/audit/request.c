/* Decides which calls are recorded, and takes from their requests only names, never values. Nothing blocks. */
#include "audit_private.h"

#include "covey/internal/v1/recovery.pb-c.h"
#include "covey/v1/operation.pb-c.h"
#include "identifiers.h"
#include "proto/rpc/call_observer.h"
#include "server/core/base/routine.h"
#include "server/model/backups/bucket_rules.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/keys/key_table.h"
#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum {
    KEYS_MAX = 64, /* a last entry counts the others */
    KEY_BYTES_MAX = 128,
    FIELD_NAME_BYTES_MAX = 64,
};

static struct audit_identifiers *identifiers; /* by the method's index; set once */

/* Reads that hand out the contents of files, logs, images, backups or the database. */
static bool reads_data(const struct method *method)
{
    return str_eq(method->special, "file-export") || method->output == &covey__internal__v1__backup_chunk__descriptor ||
           str_eq(method->path, "/covey.internal.v1.Admin/GetSql");
}

/* These change no replicated state, so they are not declared as writes. */
static bool changes_member(const struct method *method)
{
    return str_prefix(method->path, "/covey.internal.v1.Admin/Shutdown") ||
           str_eq(method->path, "/covey.internal.v1.Recovery/Rescue");
}

static bool is_refusal(int status)
{
    return status == STATUS_PERMISSION_DENIED || status == STATUS_UNAUTHENTICATED;
}

static bool is_recorded(const struct method *method)
{
    return method->access != RPC_ACCESS_MEMBER && (method->write || reads_data(method) || changes_member(method));
}

static bool wants(const struct method *method, int status)
{
    if (!audit__is_on() || str_eq(method->service, "covey.internal.v1.Bunches")) {
        return false; /* the calls in a batch are observed one by one */
    }
    return is_refusal(status) || is_recorded(method);
}

static bool wants_response(const struct method *method)
{
    return method->output == &covey__v1__operation__descriptor || method->reply == RPC_REPLY_AUTO;
}

static const char *public_text(const ProtobufCMessage *request, const char *name)
{
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(request->descriptor, name);
    if (field == NULL || registry_message(request->descriptor)->fields[field - request->descriptor->fields].secret) {
        return "";
    }
    return codec_get_string(request, name);
}

/* The method's REST path with the request's fields. A creation names the new object. */
static void add_object(struct buf *out, const struct method *method, const ProtobufCMessage *request)
{
    if (method->rule_count == 0 && !str_eq(method->service, "covey.v1.Instances")) {
        return;
    }
    /* A method that only gRPC has gets the path of its instance. */
    const char *path = method->rule_count > 0 ? method->rules[0].path : "/1.0/instances/{name}";
    struct buf object = {0};
    for (const char *at = path; *at != '\0';) {
        const size_t length = strcspn(at, "{");
        buf_add(&object, at, length);
        at += length;
        if (*at == '{') {
            char field[FIELD_NAME_BYTES_MAX];
            const size_t name_length = strcspn(at + 1, "}");
            covey_assert(name_length < sizeof field);
            *(char *)mempcpy(field, at + 1, name_length) = '\0';
            buf_puts(&object, public_text(request, field));
            at += name_length + 2;
        }
    }
    const char *created = identifiers[method->index].created;
    const char *name = created != NULL ? public_text(request, created) : "";
    if (*name != '\0') {
        buf_printf(&object, "/%s", name);
    }
    audit__add_text(out, "object", object.data);
    buf_free(&object);
}

/* The elements of a repeated field of this type, or NULL. */
static const void *const *repeated_field(const ProtobufCMessage *message, const char *name, ProtobufCType type,
                                         size_t *count)
{
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(message->descriptor, name);
    *count = 0;
    if (field == NULL || field->label != PROTOBUF_C_LABEL_REPEATED || field->type != type) {
        return NULL;
    }
    *count = *(const size_t *)((const char *)message + field->quantifier_offset);
    return *(const void *const *const *)((const char *)message + field->offset);
}

static const ProtobufCMessage *message_field(const ProtobufCMessage *message, const char *name)
{
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(message->descriptor, name);
    if (field == NULL || field->label == PROTOBUF_C_LABEL_REPEATED || field->type != PROTOBUF_C_TYPE_MESSAGE ||
        (field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
        return NULL;
    }
    return *(const ProtobufCMessage *const *)((const char *)message + field->offset);
}

static void add_pair(struct buf *detail, const char *name, const char *value)
{
    if (*value != '\0') {
        buf_printf(detail, "%s%s=%s", detail->len > 0 ? " " : "", name, value);
    }
}

/* Where data comes from or goes to: the instance or volume that is copied or published, and a second project. */
static void add_origin(struct buf *detail, const struct method *method, const ProtobufCMessage *request)
{
    const ProtobufCMessage *source = message_field(request, "source");
    if (source != NULL) {
        add_pair(detail, "source", public_text(source, "source"));
        add_pair(detail, "source", public_text(source, "name"));
    }
    for (size_t i = 1; i < method->project_field_count; i++) {
        add_pair(detail, method->project_fields[i], codec_get_string(request, method->project_fields[i]));
    }
}

/* The bucket to which a backup is sent. */
static void add_upload(struct buf *detail, const ProtobufCMessage *request, struct arena *arena)
{
    const ProtobufCMessage *upload = message_field(request, "upload");
    if (upload != NULL) {
        char *url = url_without_credentials(public_text(upload, "url"), arena);
        url[strcspn(url, "?#")] = '\0';
        add_pair(detail, "backup_target", public_text(upload, "name"));
        add_pair(detail, "url", url);
        add_pair(detail, "bucket", public_text(upload, "bucket_name"));
        add_pair(detail, "key", public_text(upload, "path"));
    }
}

static void add_names(struct buf *detail, const ProtobufCMessage *request, const char *field, const char *label)
{
    size_t count = 0;
    const void *const *names = repeated_field(request, field, PROTOBUF_C_TYPE_STRING, &count);
    for (size_t i = 0; i < count && detail->len <= AUDIT_TEXT_BYTES_MAX; i++) {
        add_pair(detail, label, names[i]);
    }
}

/* The groups and permissions that a request assigns. */
static void add_grants(struct buf *detail, const ProtobufCMessage *request)
{
    size_t count = 0;
    add_names(detail, request, "groups", "group");
    const void *const *permissions = repeated_field(request, "permissions", PROTOBUF_C_TYPE_MESSAGE, &count);
    for (size_t i = 0; i < count && detail->len <= AUDIT_TEXT_BYTES_MAX; i++) {
        add_pair(detail, codec_get_string(permissions[i], "entitlement"), codec_get_string(permissions[i], "url"));
    }
}

/* The texts of a field: its own, or those of a list's elements. */
static void add_texts(struct buf *detail, const ProtobufCMessage *request, const char *field)
{
    size_t count = 0;
    add_pair(detail, field, public_text(request, field));
    add_names(detail, request, field, field);
    const void *const *elements = repeated_field(request, field, PROTOBUF_C_TYPE_MESSAGE, &count);
    for (size_t i = 0; i < count && detail->len <= AUDIT_TEXT_BYTES_MAX; i++) {
        const ProtobufCMessage *element = elements[i];
        for (unsigned j = 0; j < element->descriptor->n_fields; j++) {
            const char *name = element->descriptor->fields[j].name;
            add_pair(detail, name, public_text(element, name));
        }
    }
}

/* Arguments often hold passwords, so only the program's name is kept. */
static void add_detail(struct buf *out, const struct method *method, const ProtobufCMessage *request,
                       struct arena *arena)
{
    static const char actions[] = "action path restore new_name server_name target";
    struct buf detail = {0};
    size_t count = 0;
    add_pair(&detail, "dry_run", codec_get_int(request, "dry_run") != 0 ? "true" : "");
    const void *const *command = repeated_field(request, "command", PROTOBUF_C_TYPE_STRING, &count);
    if (count > 0) {
        buf_printf(&detail, "program=%.*s", (int)strcspn(command[0], " \t\n"), (const char *)command[0]);
    }
    const char *old_name = public_text(request, "old_name"), *name = public_text(request, "name");
    if (*old_name != '\0' && !str_eq(old_name, name)) {
        add_pair(&detail, "new_name", name);
    }
    char field[WORD_BYTES_MAX];
    for (const char *rest = actions; words_next(&rest, field);) {
        add_pair(&detail, field, public_text(request, field));
    }
    for (size_t i = 0; i < identifiers[method->index].other_count; i++) {
        const char *other = identifiers[method->index].others[i];
        if (!words_contain(actions, other) && !(*old_name != '\0' && str_eq(other, "name"))) {
            add_pair(&detail, other, public_text(request, other));
        }
    }
    for (unsigned i = 0; identifiers[method->index].whole_body && i < request->descriptor->n_fields; i++) {
        const char *other = request->descriptor->fields[i].name;
        if (!words_contain(actions, other) && !str_eq(other, "project")) {
            add_texts(&detail, request, other);
        }
    }
    add_upload(&detail, request, arena);
    add_origin(&detail, method, request);
    add_grants(&detail, request);
    audit__add_text(out, "detail", detail.data);
    buf_free(&detail);
}

static void add_map_keys(struct buf *out, const ProtobufCMessage *message, const char *map, const char *prefix,
                         size_t *total)
{
    size_t count = 0;
    const void *const *entries = repeated_field(message, map, PROTOBUF_C_TYPE_MESSAGE, &count);
    for (size_t i = 0; i < count; i++) {
        const char *key = codec_get_string(entries[i], "key");
        char name[KEY_BYTES_MAX];
        /* Clients send these back unchanged with every update of an instance. */
        if (*key == '\0' || str_prefix(key, "volatile.") || str_prefix(key, "image.") || ++*total > KEYS_MAX) {
            continue;
        }
        char *end = stpcpy(name, prefix);
        *(char *)mempcpy(end, key, strnlen(key, sizeof name - 1 - (size_t)(end - name))) = '\0';
        buf_puts(out, *total == 1 ? ",\"keys\":[" : ",");
        buf_json_string(out, name);
    }
}

static void add_keys(struct buf *out, const ProtobufCMessage *request)
{
    const ProtobufCMessage *server_config = message_field(request, "config");
    size_t total = 0;
    if (server_config != NULL) {
        add_map_keys(out, server_config, "fields", "", &total);
    }
    add_map_keys(out, request, "config", "", &total);
    add_map_keys(out, request, "devices", "device:", &total);
    if (total > KEYS_MAX) {
        buf_printf(out, ",\"… and %zu more\"", total - KEYS_MAX);
    }
    buf_puts(out, total > 0 ? "]" : "");
}

static char *describe(const struct method *method, const ProtobufCMessage *request)
{
    struct buf out = {0};
    const bool has_project = method->project_field_count > 0;
    const char *project = codec_get_string(request, has_project ? method->project_fields[0] : "project");
    if (*project == '\0' && str_eq(method->service, "covey.v1.Projects")) {
        project = codec_get_string(request, codec_has_field(request->descriptor, "old_name") ? "old_name" : "name");
    }
    struct arena arena;
    struct stored_name backup;
    arena_init(&arena);
    if (!has_project && str_eq(method->service, "covey.v1.BackupTargets") &&
        stored_parse(public_text(request, "key"), &arena, &backup) && backup.project != NULL) {
        project = backup.project;
    }
    audit__add_text(&out, "project", *project == '\0' && has_project ? "default" : project);
    add_object(&out, method, request);
    add_detail(&out, method, request, &arena);
    arena_clear(&arena);
    add_keys(&out, request);
    return buf_take(&out);
}

static const char *operation_of(const ProtobufCMessage *response)
{
    if (response != NULL && response->descriptor != &covey__v1__operation__descriptor) {
        response = message_field(response, "operation");
    }
    return response != NULL ? codec_get_string(response, "id") : "";
}

static void report(const struct rpc_call *call, int status, const char *description, const ProtobufCMessage *response)
{
    const struct method *method = rpc_call_method(call);
    const char *name = strrchr(method->path, '.') + 1, *operation = operation_of(response);
    if (status == STATUS_OK && str_eq(name, ROUTINE_METHOD) && str_eq(rpc_caller(call)->address, ROUTINE_ADDRESS)) {
        return;
    }
    char result[FIELD_NAME_BYTES_MAX];
    snprintf(result, sizeof result, "%s",
             status == CALL_OPENED ? "opened"
             : *operation != '\0'  ? "accepted"
                                   : status_name((enum status)status));
    for (char *letter = result; *letter != '\0'; letter++) {
        *letter = (char)tolower((unsigned char)*letter);
    }
    const struct audit_event event = {
        .caller = rpc_caller(call), .method = name, .result = result, .operation = operation};
    /* Untrusted clients can also read public images as often as they like. */
    audit__record(&event, description, status != STATUS_OK || !method->write);
}

void audit__observe_calls(void)
{
    static const struct call_observer observer = {
        .wants = wants, .describe = describe, .report = report, .wants_response = wants_response};
    static struct arena arena;
    arena_init(&arena);
    identifiers = arena_alloc(&arena, registry_method_count() * sizeof *identifiers);
    for (unsigned i = 0; i < registry_method_count(); i++) {
        identifiers[i] = audit__find_identifiers(registry_method(i), is_recorded, &arena);
    }
    call_observer_set(&observer);
}
