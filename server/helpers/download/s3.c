/* The store in an S3 bucket; see store.h. The bucket is addressed in the path, which all S3 servers accept. Every
 * parameter of a query has an "=", and they are sorted, because the query is signed as it is. */
#include "store.h"

#include "proto/core/json_text.h"
#include "proto/core/url.h"
#include "signature.h"
#include <inttypes.h>
#include <openssl/evp.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* ---- XML: S3's responses have no attributes where it matters, and no nested elements of one name ---- */

/* Returns the raw content of the next such element, which the caller frees, and advances *at. NULL if there is none. */
static char *xml_next(const char **at, const char *element)
{
    char *open = xasprintf("<%s>", element), *close = xasprintf("</%s>", element), *content = NULL;
    const char *begin = *at != NULL ? strstr(*at, open) : NULL, *end = begin != NULL ? strstr(begin, close) : NULL;
    if (end != NULL) {
        begin += strlen(open);
        content = xasprintf("%.*s", (int)(end - begin), begin);
        *at = end;
    }
    free(open);
    free(close);
    return content;
}

/* Returns the text of the first such element, or "" if there is none or it is not UTF-8. The caller frees it. */
static char *xml_text(const char *xml, const char *element)
{
    static const char *const entities[] = {"&&amp;", "<&lt;", ">&gt;", "\"&quot;", "\"&#34;", "'&apos;", "'&#39;"};
    const size_t count = countof(entities);
    char *raw = xml_next(&xml, element);
    struct buf text = {0};
    for (const char *c = raw != NULL && utf8_valid(raw, strlen(raw)) ? raw : ""; *c != '\0';) {
        size_t i = 0;
        while (i < count && !str_prefix(c, entities[i] + 1)) {
            i++;
        }
        buf_add(&text, i < count ? entities[i] : c, 1);
        c += i < count ? strlen(entities[i] + 1) : 1;
    }
    free(raw);
    return buf_take(&text);
}

static void set_text(json_t *object, const char *key, char *text)
{
    json_object_set_new(object, key, json_string(text));
    free(text);
}

/* ---- requests ---- */

static int explain(const struct web_answer *answer, const struct buf *body, struct error *err)
{
    char *code = xml_text(body->data, "Code"), *message = xml_text(body->data, "Message");
    enum status status = STATUS_FAILED_PRECONDITION;
    if (answer->status == 404) {
        status = STATUS_NOT_FOUND;
    } else if (answer->status == 507) {
        status = STATUS_RESOURCE_EXHAUSTED;
    } else if (answer->status >= 500 || answer->transient) {
        status = STATUS_UNAVAILABLE;
    }
    error_set(err, status, "The S3 server answered with HTTP status %" PRId64 "%s%s%s%s", answer->status,
              *code != '\0' ? ": " : "", code, *message != '\0' ? ": " : "", message);
    free(code);
    free(message);
    return (int)err->code;
}

/* `object` is "" for the bucket itself. */
static char *make_url(const json_t *in, const char *object, const char *query)
{
    struct buf url = {0};
    char *copy = xstrdup(object), *rest = NULL;
    buf_puts(&url, json_text(in, "url"));
    for (const char *segment = strtok_r(copy, "/", &rest); segment != NULL; segment = strtok_r(NULL, "/", &rest)) {
        buf_puts(&url, "/");
        url_escape(&url, segment);
    }
    buf_printf(&url, "%s%s", str_empty(query) ? "" : "?", query != NULL ? query : "");
    free(copy);
    return buf_take(&url);
}

struct s3_call {
    const char *method, *object, *query, *range;
    const struct buf *body;
    struct web_answer answer;
    struct buf response; /* the caller frees it, also after an error */
    bool resumable;      /* a response that is cut off after some data is returned with its error, and not repeated */
};

static char named_region[64]; /* by the server, when it refused the command's */

static const char *region_of(const json_t *in)
{
    return named_region[0] != '\0' ? named_region : json_text(in, "region");
}

/* Returns true if the server has refused the request and named another region, for the first time. */
static bool adopt_region(const json_t *in, const struct s3_call *call)
{
    char *element = xml_text(call->response.data, "Region");
    const char *region = call->answer.region[0] != '\0' ? call->answer.region : element;
    const size_t length = strspn(region, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_");
    const bool adopts = call->answer.status == 400 && named_region[0] == '\0' && length > 0 &&
                        length < sizeof named_region && region[length] == '\0' && !str_eq(region, region_of(in));
    if (adopts) {
        memcpy(named_region, region, length + 1);
    }
    free(element);
    return adopts;
}

static bool response_has(const struct s3_call *call, const char *text)
{
    return call->response.data != NULL && strstr(call->response.data, text) != NULL;
}

static int send_once(const json_t *in, struct s3_call *call, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    char *url = make_url(in, call->object, call->query);
    const struct signature_request signing = {.method = call->method,
                                              .url = url,
                                              .region = region_of(in),
                                              .access_key = json_text(in, "access_key"),
                                              .secret_key = json_text(in, "secret_key"),
                                              .session_token = json_text(in, "session_token"),
                                              .body = call->body,
                                              .now = time(NULL)};
    const struct web_signed request = {.method = call->method,
                                       .url = url,
                                       .headers = signature_headers(&signing, &arena),
                                       .range = call->range,
                                       .body = call->body,
                                       .bytes_max = STORE_READ_BYTES_MAX,
                                       .bytes_per_second = number_of(in, "bytes_per_second")};
    const int status = web_send_signed(&request, &call->response, &call->answer, err);
    free(url);
    arena_clear(&arena);
    const bool accepted = call->answer.status / 100 == 2;
    /* The completion of an upload can fail after its response has begun. */
    const bool failed_late = accepted && str_eq(call->method, "POST") && response_has(call, "<Error>");
    if (status != STATUS_OK || (accepted && !failed_late)) {
        return status;
    }
    call->answer.transient = call->answer.transient || failed_late || response_has(call, "<Code>RequestTimeout<") ||
                             response_has(call, "<Code>IncompleteBody<");
    return explain(&call->answer, &call->response, err);
}

/* Some servers send a range with the status 200. */
static bool can_resume(const struct s3_call *call)
{
    const struct web_answer *answer = &call->answer;
    return call->resumable && answer->transient && answer->status / 100 == 2 && call->response.len > 0 &&
           str_prefix(answer->range, "bytes ") &&
           strtoll(answer->range + strlen("bytes "), NULL, 10) == strtoll(call->range, NULL, 10);
}

static int s3_send(const json_t *in, struct s3_call *call, struct error *err)
{
    if (json_is_true(json_object_get(in, "patient"))) {
        web_be_patient(-1);
    }
    struct retry retry = web_retry_begin();
    int status = send_once(in, call, err);
    while (status != STATUS_OK && !can_resume(call) &&
           (call->answer.transient ? web_retry_wait(&retry, &call->answer) : adopt_region(in, call))) {
        buf_free(&call->response);
        *err = (struct error)ERROR_INIT;
        status = send_once(in, call, err);
    }
    return status;
}

static void add_parameter(struct buf *query, const char *name, const char *value)
{
    buf_printf(query, "%s%s=", query->len > 0 ? "&" : "", name);
    url_escape(query, value);
}

/* Fails unless the response has this element. A web server that is not S3 must not pass for an empty bucket. */
static int expect(const struct s3_call *call, const char *element, struct error *err)
{
    return response_has(call, element)
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The server's response is not S3's: it has no %s", element);
}

/* ---- objects ---- */

static int read_page(const struct s3_call *call, json_t *out, struct error *err)
{
    json_t *objects = json_array();
    const char *at = call->response.data;
    for (char *entry = NULL; (entry = xml_next(&at, "Contents")) != NULL; free(entry)) {
        char *size = xml_text(entry, "Size");
        json_t *object = json_pack("{s:I}", "size", (json_int_t)strtoll(size, NULL, 10));
        set_text(object, "key", xml_text(entry, "Key"));
        json_array_append_new(objects, object);
        free(size);
    }
    json_object_set_new(out, "objects", objects);
    if (expect(call, "ListBucketResult", err) != STATUS_OK) {
        return (int)err->code;
    }
    if (strstr(call->response.data, "<IsTruncated>true<") == NULL) {
        return STATUS_OK;
    }
    set_text(out, "next", xml_text(call->response.data, "NextContinuationToken"));
    return expect(call, "NextContinuationToken", err);
}

static int s3_list(const json_t *in, json_t *out, struct error *err)
{
    struct buf query = {0};
    if (*json_text(in, "next") != '\0') {
        add_parameter(&query, "continuation-token", json_text(in, "next"));
    }
    add_parameter(&query, "list-type", "2");
    add_parameter(&query, "prefix", json_text(in, "object"));
    if (*json_text(in, "after") != '\0') {
        add_parameter(&query, "start-after", json_text(in, "after"));
    }
    struct s3_call call = {.method = "GET", .object = "", .query = query.data};
    const int status = s3_send(in, &call, err) == STATUS_OK ? read_page(&call, out, err) : (int)err->code;
    buf_free(&call.response);
    buf_free(&query);
    return status;
}

static int send_delete(const json_t *in, const char *upload, struct error *err)
{
    struct buf query = {0};
    if (upload != NULL) {
        add_parameter(&query, "uploadId", upload);
    }
    struct s3_call call = {.method = "DELETE", .object = json_text(in, "object"), .query = query.data};
    const int status = s3_send(in, &call, err);
    buf_free(&call.response);
    buf_free(&query);
    return status;
}

static int s3_delete(const json_t *in, json_t *out, struct error *err)
{
    return send_delete(in, NULL, err);
}

/* ---- uploads ---- */

static int s3_begin(const json_t *in, json_t *out, struct error *err)
{
    const struct buf nothing = {0};
    struct s3_call call = {.method = "POST", .object = json_text(in, "object"), .query = "uploads=", .body = &nothing};
    const int status = s3_send(in, &call, err) == STATUS_OK ? expect(&call, "<UploadId>", err) : (int)err->code;
    json_object_set_new(out, "region", json_string(region_of(in)));
    set_text(out, "upload", xml_text(call.response.data, "UploadId"));
    buf_free(&call.response);
    return status;
}

static int s3_write(const json_t *in, const struct store_part *part, struct buf *etags, struct error *err)
{
    struct buf query = {0};
    buf_printf(&query, "partNumber=%" PRId64, part->number);
    add_parameter(&query, "uploadId", json_text(in, "upload"));
    struct s3_call call = {
        .method = "PUT", .object = json_text(in, "object"), .query = query.data, .body = &part->data};
    int status = s3_send(in, &call, err);
    const char *etag = call.answer.etag;
    if (status == STATUS_OK && (*etag == '\0' || strpbrk(etag, "<&") != NULL || !utf8_valid(etag, strlen(etag)))) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The server's response is not S3's: it has no valid ETag");
    }
    buf_puts(etags, etag);
    buf_free(&call.response);
    buf_free(&query);
    return status;
}

static int s3_put(const json_t *in, const struct store_part *whole, struct error *err)
{
    struct s3_call call = {.method = "PUT", .object = json_text(in, "object"), .body = &whole->data};
    const int status = s3_send(in, &call, err);
    buf_free(&call.response);
    return status;
}

/* The usual ETag of a joined object is the MD5 of its parts' ETags. */
static bool has_etag_of_parts(const char *etag, const json_t *parts)
{
    struct buf all = {0};
    uint8_t hash[EVP_MAX_MD_SIZE];
    char hex[2 * EVP_MAX_MD_SIZE + 1];
    unsigned length = 0;
    for (size_t i = 0; i < json_array_size(parts); i++) {
        size_t count = 0;
        if (OPENSSL_hexstr2buf_ex(hash, sizeof hash, &count, json_string_value(json_array_get(parts, i)), '"') == 1) {
            buf_add(&all, hash, count);
        }
    }
    const bool hashed = EVP_Digest(all.data, all.len, hash, &length, EVP_md5(), NULL) == 1;
    hex_encode(hash, length, hex);
    buf_free(&all);
    return hashed && strstr(etag, hex) != NULL;
}

/* Whether the object has the upload's size, and is not an older one of the same name. */
static bool is_stored(const json_t *in)
{
    struct error ignored = ERROR_INIT;
    struct s3_call call = {.method = "GET", .object = json_text(in, "object"), .range = "0-0"};
    const char *total = s3_send(in, &call, &ignored) == STATUS_OK ? strchr(call.answer.range, '/') : NULL;
    buf_free(&call.response);
    return total != NULL && strtoll(total + 1, NULL, 10) == number_of(in, "size") &&
           (json_is_true(json_object_get(in, "unique_name")) ||
            has_etag_of_parts(call.answer.etag, json_object_get(in, "etags")));
}

static int s3_complete(const json_t *in, json_t *out, struct error *err)
{
    const json_t *etags = json_object_get(in, "etags");
    struct buf body = {0}, query = {0};
    buf_puts(&body, "<CompleteMultipartUpload>");
    for (size_t i = 0; i < json_array_size(etags); i++) {
        buf_printf(&body, "<Part><PartNumber>%zu</PartNumber><ETag>%s</ETag></Part>", i + 1,
                   json_string_value(json_array_get(etags, i)));
    }
    buf_puts(&body, "</CompleteMultipartUpload>");
    add_parameter(&query, "uploadId", json_text(in, "upload"));
    struct s3_call call = {.method = "POST", .object = json_text(in, "object"), .query = query.data, .body = &body};
    int status = s3_send(in, &call, err) == STATUS_OK ? expect(&call, "CompleteMultipartUpload", err) : (int)err->code;
    if (status == STATUS_NOT_FOUND && is_stored(in)) { /* the response to an earlier attempt was lost */
        *err = (struct error)ERROR_INIT;
        status = STATUS_OK;
    }
    buf_free(&call.response);
    buf_free(&query);
    buf_free(&body);
    return status;
}

static int s3_abort(const json_t *in, json_t *out, struct error *err)
{
    if (*json_text(in, "upload") != '\0') {
        return send_delete(in, json_text(in, "upload"), err);
    }
    struct buf query = {0};
    add_parameter(&query, "prefix", json_text(in, "object"));
    add_parameter(&query, "uploads", "");
    struct s3_call call = {.method = "GET", .object = "", .query = query.data};
    int status = s3_send(in, &call, err);
    const char *at = call.response.data;
    for (char *entry = NULL; status == STATUS_OK && (entry = xml_next(&at, "Upload")) != NULL; free(entry)) {
        char *key = xml_text(entry, "Key"), *upload = xml_text(entry, "UploadId");
        if (str_eq(key, json_text(in, "object")) && *upload != '\0') { /* without an ID, this would delete the object */
            status = send_delete(in, upload, err);
        }
        free(key);
        free(upload);
    }
    buf_free(&call.response);
    buf_free(&query);
    return status;
}

/* ---- downloads ---- */

static int s3_read(const json_t *in, int64_t from, int64_t len, struct buf *out, struct error *err)
{
    for (;;) {
        char *range = xasprintf("%" PRId64 "-%" PRId64, from + (int64_t)out->len, from + len - 1);
        struct s3_call call = {.method = "GET", .object = json_text(in, "object"), .range = range, .resumable = true};
        const int status = s3_send(in, &call, err);
        const bool resumes = status != STATUS_OK && can_resume(&call);
        free(range);
        if (out->data == NULL) {
            *out = call.response;
        } else {
            buf_add(out, call.response.len > 0 ? call.response.data : "", call.response.len);
            buf_free(&call.response);
        }
        if (!resumes || (int64_t)out->len >= len) {
            return status;
        }
        *err = (struct error)ERROR_INIT;
    }
}

const struct store s3_store = {.list = s3_list,
                               .remove = s3_delete,
                               .begin = s3_begin,
                               .write = s3_write,
                               .complete = s3_complete,
                               .abort = s3_abort,
                               .read = s3_read,
                               .put = s3_put};
