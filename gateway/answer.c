/* Envelopes (the seven keys in their fixed order) and their HTTP codes and headers. The JSON of a response is written straight into the buffer
 * that is sent. Runs where the call ended (queue thread) or on the connection's thread; see request.h. Cannot fail. */
#include "header.h"
#include "proto/core/url.h"
#include "proto/core/file_name.h"
#include "proto/rpc/refusal.h"
#include "list_json.h"
#include "proto/rpc/response_warnings.h"
#include "request.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char sync_head[] = "{\"type\":\"sync\",\"status\":\"Success\",\"status_code\":200,\"operation\":\"\",\"error_code\":0,\"error\":\"\",\"metadata\":";

struct pieces { /* the body of a long list */
    struct buf head, tail;
    struct list_json *list;
};

static void pieces_free(void *ud)
{
    struct pieces *pieces = ud;
    if (pieces == NULL)
        return;
    buf_free(&pieces->head);
    buf_free(&pieces->tail);
    list_json_free(pieces->list);
    free(pieces);
}

void answer_clear(struct request *r)
{
    pieces_free(r->pieces);
    r->pieces = NULL;
    buf_free(&r->out);
    if (r->file_bytes > 0)
        close(r->file);
    r->file_bytes = 0;
}

static void answer_begin(struct request *r, int http)
{
    covey_assert(r->http == 0);
    r->http = http;
    answer_clear(r);
}

static void answer_end(struct request *r)
{
    buf_add(&r->out, "}\n", 2);
}

static void write_error(struct buf *out, int http, const char *text, const Covey__V1__Refusal *refusal)
{
    buf_printf(out, "{\"type\":\"error\",\"status\":\"\",\"status_code\":0,\"operation\":\"\",\"error_code\":%d,\"error\":", http);
    buf_json_string(out, text);
    if (refusal != NULL) {
        buf_puts(out, ",\"refusal\":");
        codec_to_json(&refusal->base, out);
    }
    buf_puts(out, ",\"metadata\":null}\n");
}

void answer_error_text(struct buf *out, int http, const char *text)
{
    write_error(out, http, text, NULL);
}

void answer_error(struct request *r, int http, const char *text)
{
    answer_begin(r, http);
    answer_error_text(&r->out, http, text);
}

static void answer_refusal(struct request *r, const struct error *err)
{
    answer_begin(r, status_http(err->code));
    write_error(&r->out, r->http, err->text[0] != '\0' ? err->text : status_name(err->code), refusal_of_error(err, &r->arena));
}

/* A person reads it, in the browser's window. */
static void answer_login_failure(struct request *r, const struct error *err)
{
    answer_begin(r, status_http(err->code));
    r->content_type = "text/plain; charset=utf-8";
    buf_printf(&r->out, "Login failed: %s\n", err->text);
}

void answer_status(struct request *r, const struct error *err)
{
    if (err->code == STATUS_OK)
        answer_error(r, 500, "no response from the daemon");
    else if (browser_is_login_step(r))
        answer_login_failure(r, err);
    else if (err->cause == CAUSE_TOKEN)
        bearer_refuse(r, err->text);
    else
        answer_refusal(r, err);
}

void answer_empty(struct request *r)
{
    answer_begin(r, 200);
    buf_add(&r->out, sync_head, sizeof(sync_head) - 1);
    buf_add(&r->out, "{}", 2);
    answer_end(r);
}

/* A URL is shown under the name that was asked for. */
static void url_begin(const struct request *r, const char **url, const char **prefix)
{
    static const char instances[] = "/1.0/instances";
    size_t n = sizeof(instances) - 1;
    *prefix = "";
    if (r->match.alias != NULL && strncmp(*url, instances, n) == 0 && (*url)[n] == '/') {
        *prefix = r->match.alias->path;
        *url += n;
    }
}

void answer_created(struct request *r, const char *location)
{
    const char *prefix;
    answer_begin(r, 201);
    url_begin(r, &location, &prefix);
    r->location = arena_printf(&r->arena, "%s%s", prefix, location);
    buf_add(&r->out, sync_head, sizeof(sync_head) - 1);
    buf_add(&r->out, "null", 4);
    answer_end(r);
}

void answer_operation(struct request *r, const ProtobufCMessage *operation)
{
    answer_begin(r, 202);
    r->location = arena_printf(&r->arena, "/1.0/operations/%s", codec_get_string(operation, "id"));
    buf_puts(&r->out, "{\"type\":\"async\",\"status\":\"Operation created\",\"status_code\":100,\"operation\":");
    buf_json_string(&r->out, r->location);
    buf_puts(&r->out, ",\"error_code\":0,\"error\":\"\",\"metadata\":");
    codec_to_json(operation, &r->out);
    answer_end(r);
}

/* There is no operation to ask for: a dry run, answered with what it found. */
static void answer_ended(struct request *r, const ProtobufCMessage *operation)
{
    answer_begin(r, 200);
    buf_add(&r->out, sync_head, sizeof(sync_head) - 1);
    codec_field_to_json(operation, "metadata", &r->out);
    answer_end(r);
}

static void answer_urls(struct request *r, const ProtobufCMessage *response)
{
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(response->descriptor, "urls");
    covey_assert(field != NULL && field->label == PROTOBUF_C_LABEL_REPEATED && field->type == PROTOBUF_C_TYPE_STRING);
    size_t count = *(const size_t *)((const char *)response + field->quantifier_offset);
    char *const *urls = *(char *const *const *)((const char *)response + field->offset);

    buf_add(&r->out, "[", 1);
    for (size_t i = 0; i < count; i++) {
        const char *url = urls[i], *prefix;
        if (i > 0)
            buf_add(&r->out, ",", 1);
        url_begin(r, &url, &prefix);
        if (*prefix == '\0') {
            buf_json_string(&r->out, url);
        } else {
            char *whole = arena_printf(&r->arena, "%s%s", prefix, url);
            buf_json_string(&r->out, whole);
        }
    }
    buf_add(&r->out, "]", 1);
}

void answer_names(struct request *r, const char *names, size_t len)
{
    answer_begin(r, 200);
    buf_add(&r->out, sync_head, sizeof(sync_head) - 1);
    buf_add(&r->out, "[", 1);
    for (const char *name = names; name < names + len; name += strlen(name) + 1) {
        if (name > names)
            buf_add(&r->out, ",", 1);
        char *text = file_name_to_text(name);
        buf_json_string(&r->out, text);
        free(text);
    }
    buf_add(&r->out, "]", 1);
    answer_end(r);
}

/* Fields that are HTTP headers: the ETag, quoted, cookies, and the target of a redirection. */
static void take_headers(struct request *r, const ProtobufCMessage *response)
{
    const struct message_info *info = registry_message(response->descriptor);
    struct param *cookies = NULL;
    for (unsigned i = 0; i < info->descriptor->n_fields; i++) {
        const struct field_info *field = &info->fields[i];
        if (*field->header == '\0' || field->field->type != PROTOBUF_C_TYPE_STRING)
            continue;
        const char *value = *(char *const *)((const char *)response + field->field->offset);
        if (str_empty(value) || strpbrk(value, "\r\n\"") != NULL)
            continue;
        if (strcmp(field->header, "ETag") == 0)
            r->etag = arena_printf(&r->arena, "\"%s\"", value);
        if (strcmp(field->header, "Set-Cookie") == 0) {
            cookies = arena_grow(&r->arena, cookies, r->header_count, sizeof(*cookies));
            cookies[r->header_count++] = (struct param){"Set-Cookie", arena_strdup(&r->arena, value)};
            r->headers = cookies;
        }
        if (strcmp(field->header, "Location") == 0) {
            r->http = 302;
            r->location = arena_strdup(&r->arena, value);
        }
    }
}

/* "/1.0/profiles/{name}" with the request's fields. */
static char *location_of(struct request *r, const ProtobufCMessage *request, const char *template)
{
    struct buf out = {0};
    for (const char *p = template; *p != '\0';) {
        if (*p != '{') {
            buf_add(&out, p++, 1);
            continue;
        }
        size_t len = strcspn(p, "}");
        char *field = arena_strndup(&r->arena, p + 1, len - 1);
        url_escape(&out, codec_get_string(request, field));
        p += len + (p[len] == '}');
    }
    char *location = arena_strdup(&r->arena, out.data != NULL ? out.data : "");
    buf_free(&out);
    return location;
}

static const ProtobufCMessage *operation_of(const ProtobufCMessage *response)
{
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(response->descriptor, "operation");
    if (field == NULL || field->type != PROTOBUF_C_TYPE_MESSAGE || field->label == PROTOBUF_C_LABEL_REPEATED)
        return NULL;
    return *(ProtobufCMessage *const *)((const char *)response + field->offset);
}

/* The objects are the metadata, and the envelope says how to continue. */
static void answer_page(struct request *r, const ProtobufCMessage *response)
{
    const bool grouped = codec_has_field(response->descriptor, "items"); /* the whole list of operations is */
    answer_begin(r, 200);
    buf_add(&r->out, sync_head, sizeof(sync_head) - 1);
    codec_field_to_json(response, grouped ? "items" : r->match.route->method->metadata_field, &r->out);
    answer_end(r);
    r->out.len -= strlen("}\n");
    buf_puts(&r->out, ",\"next_page_token\":");
    buf_json_string(&r->out, codec_get_string(response, "next_page_token"));
    buf_printf(&r->out, ",\"event_number\":\"%llu\"", (unsigned long long)codec_get_int(response, "event_number"));
    answer_end(r);
}

static void answer_data(struct request *r, const ProtobufCMessage *response)
{
    const struct method *method = r->match.route->method;
    bool list = method->reply == RPC_REPLY_LIST;
    const ProtobufCMessage *request = r->state; /* unary.c keeps it there */

    answer_begin(r, 200);
    take_headers(r, response);
    buf_add(&r->out, sync_head, sizeof(sync_head) - 1);
    if (list && (codec_get_int(request, "recursion") == 0 || *method->metadata_field == '\0'))
        answer_urls(r, response);
    else if (*method->metadata_field != '\0')
        codec_field_to_json(response, method->metadata_field, &r->out);
    else
        codec_to_json(response, &r->out);
    answer_end(r);
}

int answer_prepare_list(struct request *r, const struct field_info *field, struct rpc_packed *response, struct error *err)
{
    struct list_json *list = list_json_convert(field, response, err);
    if (list == NULL)
        return (int)err->code;
    buf_add(&r->out, sync_head, sizeof(sync_head) - 1);
    buf_add(&r->out, "[", 1);
    if (list->count > 1) {
        r->pieces = xmalloc(sizeof(*r->pieces));
        *r->pieces = (struct pieces){.head = r->out, .list = list};
        r->out = (struct buf){0};
    } else { /* a short response is sent in one write */
        if (list->count == 1)
            buf_add(&r->out, list->pieces[0].bytes->data + list->pieces[0].offset, list->pieces[0].len);
        list_json_free(list);
    }
    buf_add(&r->out, "]", 1);
    answer_end(r);
    return STATUS_OK;
}

/* Adds the key "warnings" to a complete envelope, if the response has any. */
static void append_warnings(struct request *r, const ProtobufCMessage *response)
{
    struct warning_texts warnings = {0};
    warning_texts_read(&warnings, response);
    if (warnings.count == 0)
        return;
    r->out.len -= strlen("}\n");
    for (size_t i = 0; i < warnings.count; i++) {
        buf_puts(&r->out, i == 0 ? ",\"warnings\":[" : ",");
        buf_json_string(&r->out, warnings.items[i]);
    }
    buf_add(&r->out, "]", 1);
    answer_end(r);
    warning_texts_clear(&warnings);
}

void answer_message(struct request *r, const ProtobufCMessage *response)
{
    const struct method *method = r->match.route->method;
    const ProtobufCMessage *operation;
    if (response == NULL) {
        covey_assert(r->http == 0 && r->out.len > 0);
        r->http = 200;
        return;
    }
    switch (r->handler == &handler_create_certificate ? RPC_REPLY_AUTO : method->reply) {
    case RPC_REPLY_SYNC:
    case RPC_REPLY_LIST:
        if (codec_has_field(response->descriptor, "next_page_token") && call_asks_for_page(r->state))
            answer_page(r, response);
        else
            answer_data(r, response);
        break;
    case RPC_REPLY_EMPTY:
        answer_empty(r);
        break;
    case RPC_REPLY_CREATED:
        answer_created(r, location_of(r, r->state, method->location));
        break;
    case RPC_REPLY_ASYNC:
        if (*codec_get_string(response, "id") != '\0')
            answer_operation(r, response);
        else
            answer_ended(r, response);
        break;
    case RPC_REPLY_TEXT:
        answer_begin(r, 200);
        r->content_type = "text/plain";
        buf_puts(&r->out, codec_get_string(response, method->metadata_field));
        return;
    case RPC_REPLY_AUTO:
        operation = operation_of(response);
        if (operation != NULL)
            answer_operation(r, operation);
        else if (*method->location != '\0')
            answer_created(r, location_of(r, r->state, method->location));
        else
            answer_empty(r);
        break;
    }
    append_warnings(r, response);
}

struct reply {
    atomic_int refs;
    int http;
    bool has_body;
    struct MHD_Response *response;
};

/* Takes the body. */
static struct MHD_Response *response_make(struct request *r)
{
    const size_t len = r->out.len;
    struct pieces *pieces = r->pieces;
    const size_t file_bytes = r->file_bytes;
    r->file_bytes = 0;
    if (file_bytes > 0)
        return MHD_create_response_from_fd(file_bytes, r->file);
    if (pieces == NULL)
        return MHD_create_response_from_buffer(len, buf_take(&r->out), MHD_RESPMEM_MUST_FREE);
    r->pieces = NULL;
    pieces->tail = r->out;
    r->out = (struct buf){0};
    struct MHD_IoVec items[LIST_PIECES_MAX + 2] = {{pieces->head.data, pieces->head.len}}; /* libmicrohttpd copies them */
    unsigned count = 1;
    for (size_t i = 0; i < pieces->list->count; i++) {
        const struct rpc_range *piece = &pieces->list->pieces[i];
        items[count++] = (struct MHD_IoVec){piece->bytes->data + piece->offset, piece->len};
    }
    items[count++] = (struct MHD_IoVec){pieces->tail.data, pieces->tail.len};
    return MHD_create_response_from_iovec(items, count, pieces_free, pieces);
}

static struct reply *reply_make(struct request *r)
{
    struct reply *reply = xcalloc(1, sizeof(*reply));
    atomic_init(&reply->refs, 1);
    reply->http = r->http;
    reply->has_body = r->out.len > 0 || r->file_bytes > 0;
    struct MHD_Response *response = reply->response = response_make(r);
    if (response == NULL)
        core_oom();
    bool ok = MHD_add_response_header(response, "Content-Type", r->content_type != NULL ? r->content_type : "application/json") == MHD_YES;
    if (r->http >= 400)
        ok = ok && MHD_add_response_header(response, "X-Content-Type-Options", "nosniff") == MHD_YES;
    header_add(response, "Location", r->location);
    header_add(response, "ETag", r->etag);
    if (r->close_after || gateway_draining())
        ok = ok && MHD_add_response_header(response, "Connection", "close") == MHD_YES;
    attributes_add(r, response);
    cors_headers(r, response);
    if (!ok)
        log_warn("gateway.header", "http=%d a header of the answer was refused", r->http);
    return reply;
}

void reply_unref(struct reply *reply)
{
    if (reply == NULL || atomic_fetch_sub(&reply->refs, 1) != 1)
        return;
    MHD_destroy_response(reply->response);
    free(reply);
}

struct reply *reply_ref(struct reply *reply)
{
    atomic_fetch_add(&reply->refs, 1);
    return reply;
}

struct reply *answer_reply(struct request *r)
{
    if (r->reply == NULL)
        r->reply = reply_make(r);
    return reply_ref(r->reply);
}

void answer_again(struct request *r, struct reply *reply)
{
    covey_assert(r->http == 0);
    r->reply = reply;
    r->http = reply->http;
}

enum MHD_Result answer_send(struct request *r)
{
    covey_assert(r->http != 0);
    if (r->reply == NULL)
        r->reply = reply_make(r);
    r->peer->hold_next = r->peer->tls && r->reply->has_body && strcmp(r->verb, "HEAD") != 0; /* libmicrohttpd sends the header by itself */
    return MHD_queue_response(r->connection, (unsigned)r->http, r->reply->response);
}
