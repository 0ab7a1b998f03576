/* From URL, headers and body to the request message. Precedence: path, then the URL's project and target, then the body, then the other query
 * parameters. Pure but for the request's arena; runs on the connection's thread. Errors are the client's: INVALID_ARGUMENT with a reason. */
#include "request.h"
#include "google/protobuf/field_mask.pb-c.h"
#include "proto/core/file_name.h"
#include "proto/rpc/omitted.h"
#include "import_headers.h"
#include "unsupported.h"
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

/* ---- text ---- */

static int hex_digit(char c)
{
    if (c >= '0' && c <= '9')
        return c - '0';
    c = (char)(c | 0x20);
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

static char *bytes_decode(struct arena *arena, const char *text, size_t len, bool plus)
{
    char *out = arena_alloc(arena, len + 1);
    size_t n = 0;
    for (size_t i = 0; i < len; i++) {
        if (text[i] == '%') {
            int high = i + 2 < len ? hex_digit(text[i + 1]) : -1, low = i + 2 < len ? hex_digit(text[i + 2]) : -1;
            if (high < 0 || low < 0)
                return NULL;
            out[n++] = (char)(high << 4 | low);
            i += 2;
        } else {
            out[n++] = plus && text[i] == '+' ? ' ' : text[i];
        }
    }
    out[n] = '\0';
    return strlen(out) == n ? out : NULL;
}

char *text_decode(struct arena *arena, const char *text, size_t len, bool plus)
{
    char *out = bytes_decode(arena, text, len, plus);
    return out != NULL && utf8_valid(out, strlen(out)) ? out : NULL;
}

/* A client may also send the bytes of a file name as they are. */
static char *value_decode(struct arena *arena, const char *name, const char *text, size_t len)
{
    char *bytes = bytes_decode(arena, text, len, true);
    if (bytes == NULL || utf8_valid(bytes, strlen(bytes)))
        return bytes;
    if (strcmp(name, "path") != 0)
        return NULL;
    char *path = file_name_to_text(bytes), *out = arena_strdup(arena, path);
    free(path);
    return out;
}

int params_parse(struct arena *arena, const char *text, struct param *out, size_t max, size_t *count, struct error *err)
{
    *count = 0;
    while (*text != '\0') {
        size_t len = strcspn(text, "&");
        if (len > 0) {
            const char *equals = memchr(text, '=', len);
            size_t name_len = equals != NULL ? (size_t)(equals - text) : len;
            if (*count == max)
                return error_set(err, STATUS_INVALID_ARGUMENT, "more than %zu parameters", max);
            struct param *param = &out[*count];
            param->name = text_decode(arena, text, name_len, true);
            if (param->name == NULL)
                return error_set(err, STATUS_INVALID_ARGUMENT, "a parameter's name is not valid");
            param->value = equals != NULL ? value_decode(arena, param->name, equals + 1, len - name_len - 1) : "";
            if (param->value == NULL)
                return error_set(err, STATUS_INVALID_ARGUMENT, "the value of parameter \"%s\" is not valid", param->name);
            (*count)++;
        }
        text += len;
        if (*text == '&')
            text++;
    }
    return STATUS_OK;
}

/* ---- fields ---- */

/* The scalar field that a query parameter means. Fields that come from headers, messages and bytes are out of reach. */
static const struct field_info *query_field(const struct message_info *info, const char *name)
{
    for (unsigned i = 0; i < info->descriptor->n_fields; i++) {
        const struct field_info *field = &info->fields[i];
        if (strcmp(field->json_name, name) != 0 && strcmp(field->field->name, name) != 0)
            continue;
        bool scalar = field->field->type != PROTOBUF_C_TYPE_MESSAGE && field->field->type != PROTOBUF_C_TYPE_BYTES;
        return scalar && *field->header == '\0' && !field->grpc_only ? field : NULL;
    }
    return NULL;
}

/* An older name of /1.0/instances lists only one type, and creates it unless the body names a type. */
static int set_alias_type(struct request *r, ProtobufCMessage *message, struct error *err)
{
    const char *field = str_eq(r->verb, "GET") ? "instance_type" : str_eq(r->verb, "POST") ? "type" : NULL;
    if (r->match.alias == NULL || r->match.segment_count != 2 || field == NULL || !codec_has_field(message->descriptor, field) ||
        *codec_get_string(message, field) != '\0')
        return STATUS_OK;
    return codec_set_text(message, field, r->match.alias->type, &r->arena, err);
}

static int set_query(struct request *r, const struct message_info *info, ProtobufCMessage *message, struct error *err)
{
    uint64_t seen = 0;
    for (size_t i = 0; i < r->param_count; i++) {
        const struct param *param = &r->params[i];
        const struct field_info *field = query_field(info, param->name);
        if (field == NULL || field->body_only)
            continue;
        size_t index = (size_t)(field - info->fields);
        bool single = field->field->label != PROTOBUF_C_LABEL_REPEATED;
        if (single && index < 64 && (seen & UINT64_C(1) << index) != 0)
            continue; /* the first one counts */
        seen |= index < 64 ? UINT64_C(1) << index : 0;
        int64_t number;
        if (*param->value == '\0')
            continue; /* e.g. "filter=": as if absent */
        const bool is_recursion = strcmp(param->name, "recursion") == 0;
        /* LXD's clients may append ";fields=…" to leave out costly fields. They get all fields. */
        const char *value = is_recursion ? arena_strndup(&r->arena, param->value, strcspn(param->value, ";")) : param->value;
        if (is_recursion && parse_i64(value, INT32_MIN, INT32_MAX, &number) != 0)
            continue; /* not a number: 0 */
        if (strcmp(param->name, "force") == 0 && field->field->type != PROTOBUF_C_TYPE_STRING && strcmp(param->value, "1") != 0)
            continue; /* only 1 is a yes (spec/cluster.md 19) */
        if (codec_set_text(message, field->field->name, value, &r->arena, err) != STATUS_OK)
            return err->code;
    }
    return STATUS_OK;
}

/* project and target are believed from the URL only: an object sent back as it was read must not move. Requests that move something have a field
 * `to_project`, which is the body's `project`. */
static int reset_url_only(struct request *r, const struct message_info *info, ProtobufCMessage *message, struct error *err)
{
    static const char *const names[] = {"project", "target"};
    const struct field_info *moves = query_field(info, "to_project");
    if (moves != NULL && *codec_get_string(message, "to_project") == '\0' &&
        codec_set_text(message, "to_project", codec_get_string(message, "project"), &r->arena, err) != STATUS_OK)
        return err->code;
    for (size_t i = 0; i < 2; i++) {
        const struct field_info *field = query_field(info, names[i]);
        if (field == NULL || field->body_only)
            continue;
        const char *value = request_param(r, names[i]);
        if (codec_set_text(message, field->field->name, value != NULL ? value : "", &r->arena, err) != STATUS_OK)
            return err->code;
    }
    return STATUS_OK;
}

static int set_headers(struct request *r, const struct message_info *info, ProtobufCMessage *message, struct error *err)
{
    for (unsigned i = 0; i < info->descriptor->n_fields; i++) {
        const struct field_info *field = &info->fields[i];
        if (*field->header == '\0')
            continue;
        const char *value = request_header(r, field->header);
        if (value == NULL || *value == '\0')
            continue;
        size_t len = strlen(value);
        if (!utf8_valid(value, len))
            return error_set(err, STATUS_INVALID_ARGUMENT, "header %s is not valid UTF-8", field->header);
        if (len >= 2 && value[0] == '"' && value[len - 1] == '"') /* answers quote them: the daemon sees what it gave */
            value = arena_strndup(&r->arena, value + 1, len - 2);
        if (codec_set_text(message, field->field->name, value, &r->arena, err) != STATUS_OK)
            return err->code;
    }
    return STATUS_OK;
}

/* ---- the body ---- */

/* `part`: what the body is, the message itself or a field of it. */
static void set_mask(struct request *r, ProtobufCMessage *message, const ProtobufCMessage *part, const json_t *object)
{
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(message->descriptor, "update_mask");
    if (field == NULL || field->type != PROTOBUF_C_TYPE_MESSAGE || field->descriptor != &google__protobuf__field_mask__descriptor)
        return;
    Google__Protobuf__FieldMask *mask = NULL;
    if (strcmp(r->verb, "PATCH") == 0) {
        mask = arena_alloc(&r->arena, sizeof(*mask));
        google__protobuf__field_mask__init(mask);
        codec_present_keys(part->descriptor, object, &r->arena, &mask->paths, &mask->n_paths);
    } else if (str_eq(r->match.route->method->name, "UpdateClusterGroup") && json_object_get(object, "config") == NULL) {
        /* Earlier clients do not know that groups have a configuration, and must not erase it. */
        static const char *const known[] = {"description", "members"};
        mask = arena_alloc(&r->arena, sizeof(*mask));
        google__protobuf__field_mask__init(mask);
        mask->paths = arena_memdup(&r->arena, known, sizeof known);
        mask->n_paths = sizeof known / sizeof *known;
    }
    *(Google__Protobuf__FieldMask **)((char *)message + field->offset) = mask; /* whatever the body said */
}

/* The field `omitted` tells a field that the body lacks from an empty one, for methods where that matters in a PUT too. */
static void set_omitted(struct request *r, ProtobufCMessage *message, const json_t *object)
{
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(message->descriptor, "omitted");
    if (field != NULL)
        *(char ***)((char *)message + field->offset) =
            omitted_fields(message->descriptor, object, &r->arena, (size_t *)((char *)message + field->quantifier_offset));
}

static bool is_blank(const struct buf *body)
{
    for (size_t i = 0; i < body->len; i++)
        if (strchr(" \t\r\n", body->data[i]) == NULL || body->data[i] == '\0')
            return false;
    return true;
}

/* A POST may come without a body (actions without arguments). A change without one is a request that lost it: taken as {} it would empty what it names. */
static bool body_needed(const struct request *r) { return strcmp(r->verb, "PUT") == 0 || strcmp(r->verb, "PATCH") == 0; }

static const ProtobufCFieldDescriptor *body_field(const struct request *r, const ProtobufCMessage *message)
{
    const char *name = r->match.route->rule->field;
    return name != NULL ? protobuf_c_message_descriptor_get_field_by_name(message->descriptor, name) : NULL;
}

/* The message that the body's JSON is. */
static ProtobufCMessage *body_part(struct request *r, ProtobufCMessage *message)
{
    const ProtobufCFieldDescriptor *field = body_field(r, message);
    if (field == NULL)
        return message;
    const ProtobufCMessageDescriptor *descriptor = field->descriptor;
    ProtobufCMessage *part = arena_alloc(&r->arena, descriptor->sizeof_message);
    protobuf_c_message_init(descriptor, part);
    *(ProtobufCMessage **)((char *)message + field->offset) = part;
    return part;
}

/* `project` of a body may be where something goes, and that of the URL where it is: the contract tells them apart by name. */
static void use_body_names(const struct message_info *info, json_t *object)
{
    for (unsigned i = 0; i < info->descriptor->n_fields; i++) {
        const struct field_info *field = &info->fields[i];
        json_t *value = *field->body_name != '\0' ? json_object_get(object, field->body_name) : NULL;
        if (value == NULL || (field->message != NULL && !json_is_object(value)))
            continue;
        json_object_set(object, field->json_name, value);
        json_object_del(object, field->body_name);
    }
}

static int set_body(struct request *r, ProtobufCMessage *message, struct error *err)
{
    json_error_t where;
    json_t *object = NULL;
    int rc = STATUS_OK;
    const ProtobufCFieldDescriptor *field = body_field(r, message);
    if (field != NULL && field->type == PROTOBUF_C_TYPE_BYTES) {
        ProtobufCBinaryData *data = (ProtobufCBinaryData *)((char *)message + field->offset);
        data->data = arena_memdup(&r->arena, r->body.len > 0 ? r->body.data : "", r->body.len + (r->body.len == 0));
        data->len = r->body.len;
        return STATUS_OK;
    }

    if (is_blank(&r->body) && body_needed(r))
        return error_set(err, STATUS_INVALID_ARGUMENT, "the request body is missing");
    if (body_json_values(r->body.data, r->body.len) > GATEWAY_JSON_VALUES_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, "the request body has more than %d JSON values", GATEWAY_JSON_VALUES_MAX);
    if (!is_blank(&r->body)) {
        object = json_loadb(r->body.data, r->body.len, JSON_DECODE_ANY | JSON_ALLOW_NUL, &where); /* NUL: refused where its field is known */
        if (object == NULL)
            return error_set(err, STATUS_INVALID_ARGUMENT, "invalid JSON in line %d, column %d: %s", where.line, where.column, where.text);
        bool nothing = json_is_null(object) || (json_is_string(object) && json_string_length(object) == 0 && !body_needed(r));
        if (nothing) {
            json_decref(object);
            object = NULL;
        } else if (!json_is_object(object)) {
            json_decref(object);
            return error_set(err, STATUS_INVALID_ARGUMENT, "the request body must be a JSON object");
        }
    }
    if (object == NULL)
        object = json_object();
    ProtobufCMessage *part = body_part(r, message);
    use_body_names(registry_message(part->descriptor), object);
    rc = unsupported_check_body(r, object, err);
    if (rc == STATUS_OK)
        rc = codec_merge_json(part, object, &r->arena, err);
    if (rc == STATUS_OK) {
        set_mask(r, message, part, object);
        set_omitted(r, message, object);
    }
    json_decref(object);
    return rc;
}

int bind_message(struct request *r, ProtobufCMessage **out, struct error *err)
{
    const struct route *route = r->match.route;
    const ProtobufCMessageDescriptor *input = route->method->input;
    const struct message_info *info = registry_message(input);
    ProtobufCMessage *message = arena_alloc(&r->arena, input->sizeof_message);

    protobuf_c_message_init(input, message);
    int rc = unsupported_check_url_and_headers(r, err);
    if (rc == STATUS_OK)
        rc = set_query(r, info, message, err);
    if (rc == STATUS_OK && route->rule->body && query_field(info, "to_project") != NULL) /* only the body's project is a destination */
        rc = codec_set_text(message, "project", "", &r->arena, err);
    if (rc == STATUS_OK && route->rule->body) {
        rc = set_body(r, message, err);
        if (rc == STATUS_OK)
            rc = reset_url_only(r, info, message, err);
    }
    if (rc == STATUS_OK)
        rc = set_alias_type(r, message, err);
    if (rc == STATUS_OK)
        rc = set_headers(r, info, message, err);
    if (rc == STATUS_OK)
        rc = import_headers_read(r, message, err);
    if (rc == STATUS_OK && query_field(info, ROUTE_HEAD_FIELD) != NULL) /* only the verb decides it */
        rc = codec_set_text(message, ROUTE_HEAD_FIELD, strcmp(r->verb, "HEAD") == 0 ? "true" : "false", &r->arena, err);
    for (size_t i = 0; rc == STATUS_OK && i < r->match.segment_count; i++)
        if (route->fields[i] != NULL)
            rc = codec_set_text(message, route->fields[i], r->match.segments[i], &r->arena, err);
    buf_free(&r->body);
    *out = rc == STATUS_OK ? message : NULL;
    return rc;
}
