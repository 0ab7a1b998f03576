/* HTTP with libcurl; image servers need HTTPS. Every transfer has limits on its size, on the time until the response
 * begins, and on its lowest speed. If the command has the server's certificate, only its public key identifies the
 * server. Otherwise the host's certificate authorities do. */
#include "download.h"
#include "notify.h"
#include "proto/core/image_part.h"
#include "proto/core/json_text.h"
#include "proto/core/speedup.h"
#include <curl/curl.h>
#include <inttypes.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum {
    CONNECT_S_MAX = 30,
    SILENCE_S_MAX = 60, /* the longest time below SPEED_MIN bytes a second */
    JOINING_S_MAX = 15 * 60,
    SPEED_MIN = 1,
    REDIRECTS_MAX = 5,
    AUTHORITIES_BYTES_MAX = 4 << 20,
    PIN_BYTES_MAX = 80,
};

static struct {
    char pin[PIN_BYTES_MAX]; /* "sha256//…" of the server's public key; "" accepts any valid certificate */
    char *pinned;            /* the certificate with that key */
    struct buf authorities;  /* used instead of the host's */
    char *proxy, *direct;    /* NULL means that the environment decides */
    char *architectures;
    CURLSH *connections; /* kept open between requests */
    bool patient;
    int pipe;
} web = {.pipe = -1};

static int pin_certificate(const char *pem, struct error *err)
{
    uint8_t hash[EVP_MAX_MD_SIZE], *der = NULL;
    unsigned hash_len = 0;
    BIO *text = BIO_new_mem_buf(pem, -1);
    X509 *certificate = text != NULL ? PEM_read_bio_X509(text, NULL, NULL, NULL) : NULL;
    const int len = certificate != NULL ? i2d_X509_PUBKEY(X509_get_X509_PUBKEY(certificate), &der) : -1;
    const bool ok = len > 0 && EVP_Digest(der, (size_t)len, hash, &hash_len, EVP_sha256(), NULL) == 1;
    if (ok) {
        char *encoded = base64_encode(hash, hash_len);
        snprintf(web.pin, sizeof web.pin, "sha256//%s", encoded);
        free(encoded);
        free(web.pinned);
        web.pinned = xstrdup(pem);
    }
    OPENSSL_free(der);
    X509_free(certificate);
    BIO_free(text);
    return ok ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid certificate of the image server");
}

int web_init(const json_t *in, struct error *err)
{
    const json_t *proxies = json_object_get(in, "proxies"), *one = NULL;
    const char *file = getenv("SSL_CERT_FILE"), *certificate = json_text(in, "certificate");
    struct buf names = {0};
    size_t i;
    if (curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK) {
        return error_set(err, STATUS_INTERNAL, "Failed to start libcurl");
    }
    web.proxy = *json_text(proxies, "https") != '\0' ? xstrdup(json_text(proxies, "https")) : NULL;
    web.direct = *json_text(proxies, "ignore") != '\0' ? xstrdup(json_text(proxies, "ignore")) : NULL;
    json_array_foreach(json_object_get(in, "architectures"), i, one)
    {
        buf_printf(&names, "%s%s", i > 0 ? ", " : "", json_string_value(one));
    }
    web.architectures = buf_take(&names);
    if (*certificate != '\0') {
        return pin_certificate(certificate, err);
    }
    if (*json_text(in, "authorities") != '\0') {
        buf_puts(&web.authorities, json_text(in, "authorities"));
        return STATUS_OK;
    }
    return str_empty(file) ? STATUS_OK : file_read(file, AUTHORITIES_BYTES_MAX, &web.authorities, err);
}

/* ---- retries ---- */

void web_be_patient(int pipe)
{
    web.patient = true;
    web.pipe = pipe;
}

struct retry web_retry_begin(void)
{
    return (struct retry){.until_ms = time_mono_ms() + RETRY_LOOKUP_MS};
}

bool web_retry_wait(struct retry *retry, const struct web_answer *answer)
{
    struct pollfd reader = {.fd = web.pipe};
    if (web.patient && retry->pause_ms == 0) { /* the first attempt may have taken long */
        retry->until_ms = time_mono_ms() + speedup_shorten(RETRY_TRANSFER_MS);
    }
    const int64_t pause_ms =
        retry_next_pause_ms(retry, time_mono_ms(), answer->retry_after_s, (uint32_t)time_unix_ns());
    return pause_ms != RETRY_NEVER && poll(&reader, 1, (int)pause_ms) <= 0;
}

static bool is_transient(CURL *curl, CURLcode code)
{
    static const CURLcode codes[] = {CURLE_COULDNT_RESOLVE_PROXY,
                                     CURLE_COULDNT_RESOLVE_HOST,
                                     CURLE_COULDNT_CONNECT,
                                     CURLE_SSL_CONNECT_ERROR,
                                     CURLE_OPERATION_TIMEDOUT,
                                     CURLE_SEND_ERROR,
                                     CURLE_RECV_ERROR,
                                     CURLE_GOT_NOTHING,
                                     CURLE_PARTIAL_FILE,
                                     CURLE_HTTP2,
                                     CURLE_HTTP2_STREAM};
    long proxy_status = 0;
    curl_easy_getinfo(curl, CURLINFO_HTTP_CONNECTCODE, &proxy_status);
    if (proxy_status >= 300) {
        return retry_status_is_transient(proxy_status);
    }
    for (size_t i = 0; i < countof(codes); i++) {
        if (code == codes[i]) {
            return true;
        }
    }
    return false;
}

/* ---- one transfer ---- */

struct transfer {
    CURL *curl;
    web_sink sink;
    void *ud;
    int64_t left;
    int64_t delivered; /* to the sink, including earlier attempts */
    int64_t received;  /* of this response */
    bool tolerant;
    bool is_api; /* plain HTTP is allowed, and the sink also gets the body of an error response */
    struct web_answer *answer;
    struct error err;
};

static void keep_header(const char *line, const char *name, char *out, size_t size)
{
    const size_t len = strlen(name);
    if (strncasecmp(line, name, len) != 0 || line[len] != ':') {
        return;
    }
    line += len + 1;
    line += strspn(line, " \t");
    snprintf(out, size, "%.*s", (int)strcspn(line, "\r\n"), line);
}

static size_t on_header(char *data, size_t size, size_t count, void *ud)
{
    const struct transfer *in = ud;
    char line[DOWNLOAD_URL_BYTES_MAX + 64];
    snprintf(line, sizeof line, "%.*s", (int)(size * count < sizeof line ? size * count : sizeof line - 1), data);
    if (strncmp(line, "HTTP/", 5) == 0) { /* a redirection starts a new response */
        *in->answer = (struct web_answer){0};
    }
    keep_header(line, "Content-Type", in->answer->type, sizeof in->answer->type);
    keep_header(line, "ETag", in->answer->etag, sizeof in->answer->etag);
    keep_header(line, "Content-Range", in->answer->range, sizeof in->answer->range);
    keep_header(line, "Docker-Content-Digest", in->answer->digest, sizeof in->answer->digest);
    keep_header(line, "x-amz-bucket-region", in->answer->region, sizeof in->answer->region);
    if (strncasecmp(in->answer->challenge, "Bearer ", strlen("Bearer ")) != 0) { /* a server may offer several */
        keep_header(line, "WWW-Authenticate", in->answer->challenge, sizeof in->answer->challenge);
    }
    keep_header(line, "Replay-Nonce", in->answer->nonce, sizeof in->answer->nonce);
    keep_header(line, "Location", in->answer->created, sizeof in->answer->created);
    keep_header(line, "LXD-Image-Hash", in->answer->image_hash, sizeof in->answer->image_hash);
    keep_header(line, "LXD-Image-URL", in->answer->image_url, sizeof in->answer->image_url);
    return size * count;
}

static size_t on_data(char *data, size_t size, size_t count, void *ud)
{
    struct transfer *in = ud;
    const size_t len = size * count;
    long status = 0;
    curl_easy_getinfo(in->curl, CURLINFO_RESPONSE_CODE, &status);
    if ((status < 200 || status > 299) && !in->is_api) {
        return len; /* discard the body of an error response */
    }
    const bool is_range = status == 206 && !in->is_api && str_prefix(in->answer->range, "bytes ");
    const int64_t first = is_range ? strtoll(in->answer->range + strlen("bytes "), NULL, 10) : 0;
    if (first < 0 || first > in->delivered) {
        error_set(&in->err, STATUS_DATA_LOSS, "The image server sent another range than was requested");
        return 0;
    }
    const size_t known = (size_t)(in->delivered - first - in->received); /* a server may ignore the range */
    in->received += (int64_t)len;
    if (known >= len) {
        return len;
    }
    if ((int64_t)(len - known) > in->left) {
        error_set(&in->err, STATUS_RESOURCE_EXHAUSTED, "The %sserver sent more data than is allowed",
                  in->is_api ? "" : "image ");
        return 0;
    }
    in->left -= (int64_t)(len - known);
    in->delivered += (int64_t)(len - known);
    return in->sink(in->ud, data + known, len - known, &in->err) == STATUS_OK ? len : 0;
}

void web_set_connection_options(void *curl)
{
    curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(curl, CURLOPT_USERAGENT, "covey");
    if (web.proxy != NULL) {
        curl_easy_setopt(curl, CURLOPT_PROXY, web.proxy);
        curl_easy_setopt(curl, CURLOPT_NOPROXY, web.direct != NULL ? web.direct : "");
    }
    if (web.pin[0] != '\0') {
        curl_easy_setopt(curl, CURLOPT_SSL_VERIFYPEER, 0L); /* the pinned key is checked instead, which is stricter */
        curl_easy_setopt(curl, CURLOPT_SSL_VERIFYHOST, 0L);
        curl_easy_setopt(curl, CURLOPT_PINNEDPUBLICKEY, web.pin);
        download_request_pinned(curl, web.pinned);
    } else if (web.authorities.len > 0) {
        struct curl_blob blob = {web.authorities.data, web.authorities.len, CURL_BLOB_NOCOPY};
        curl_easy_setopt(curl, CURLOPT_CAPATH, NULL);
        curl_easy_setopt(curl, CURLOPT_CAINFO_BLOB, &blob);
    }
}

static void set_options(struct transfer *in, const char *url)
{
    CURL *curl = in->curl;
    if (web.connections == NULL && (web.connections = curl_share_init()) != NULL) {
        curl_share_setopt(web.connections, CURLSHOPT_SHARE, CURL_LOCK_DATA_CONNECT);
    }
    curl_easy_setopt(curl, CURLOPT_SHARE, web.connections);
    curl_easy_setopt(curl, CURLOPT_URL, url);
    curl_easy_setopt(curl, CURLOPT_PROTOCOLS_STR, in->is_api ? "http,https" : "https");
    curl_easy_setopt(curl, CURLOPT_REDIR_PROTOCOLS_STR, "https");
    curl_easy_setopt(curl, CURLOPT_FOLLOWLOCATION, 1L);
    curl_easy_setopt(curl, CURLOPT_MAXREDIRS, (long)REDIRECTS_MAX);
    curl_easy_setopt(curl, CURLOPT_CONNECTTIMEOUT, (long)CONNECT_S_MAX);
    curl_easy_setopt(curl, CURLOPT_LOW_SPEED_LIMIT, (long)SPEED_MIN);
    curl_easy_setopt(curl, CURLOPT_LOW_SPEED_TIME, (long)SILENCE_S_MAX);
    curl_easy_setopt(curl, CURLOPT_HEADERFUNCTION, on_header);
    curl_easy_setopt(curl, CURLOPT_HEADERDATA, in);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, in);
    web_set_connection_options(curl);
}

/* Viewers read errors in operations and warnings, so the credentials and the query are left out. */
static char *url_for_errors(const char *url)
{
    static const CURLUPart hidden[] = {CURLUPART_USER, CURLUPART_PASSWORD, CURLUPART_QUERY, CURLUPART_FRAGMENT};
    CURLU *parts = curl_url();
    char *text = NULL;
    if (curl_url_set(parts, CURLUPART_URL, url, CURLU_ALLOW_SPACE) == CURLUE_OK) {
        for (size_t i = 0; i < countof(hidden); i++) {
            curl_url_set(parts, hidden[i], NULL, 0);
        }
        curl_url_get(parts, CURLUPART_URL, &text, 0);
    }
    char *shown = xstrdup(text != NULL ? text : "Invalid URL");
    curl_free(text);
    curl_url_cleanup(parts);
    return shown;
}

static void complete_answer(const struct transfer *in, CURLcode code)
{
    struct web_answer *answer = in->answer;
    long redirects = 0;
    curl_off_t retry_after_s = 0;
    char *location = NULL;
    curl_easy_getinfo(in->curl, CURLINFO_RETRY_AFTER, &retry_after_s);
    curl_easy_getinfo(in->curl, CURLINFO_REDIRECT_COUNT, &redirects);
    curl_easy_getinfo(in->curl, CURLINFO_EFFECTIVE_URL, &location);
    snprintf(answer->location, sizeof answer->location, "%s", redirects > 0 ? location : "");
    answer->retry_after_s = retry_after_s;
    answer->transient = in->err.code == STATUS_OK &&
                        (code == CURLE_OK ? retry_status_is_transient(answer->status) : is_transient(in->curl, code));
}

static int perform_transfer(struct transfer *in, const char *url, struct error *err)
{
    char why[CURL_ERROR_SIZE] = "";
    long status = 0;
    char *host = url_for_errors(url);
    curl_easy_setopt(in->curl, CURLOPT_ERRORBUFFER, why);
    const CURLcode code = curl_easy_perform(in->curl);
    curl_easy_getinfo(in->curl, CURLINFO_RESPONSE_CODE, &status);
    in->answer->status = status;
    complete_answer(in, code);
    curl_easy_setopt(in->curl, CURLOPT_ERRORBUFFER, NULL);
    int result = (int)in->err.code;
    if (result != STATUS_OK) {
        *err = in->err;
    } else if (code != CURLE_OK) {
        const bool timed_out = in->is_api && code == CURLE_OPERATION_TIMEDOUT;
        result = error_set(err, timed_out ? STATUS_DEADLINE_EXCEEDED : STATUS_UNAVAILABLE, "%s: %s", host,
                           why[0] != '\0' ? why : curl_easy_strerror(code));
    } else if ((status < 200 || status > 299) && !in->tolerant) {
        result =
            error_set(err, status == 404 ? STATUS_NOT_FOUND : STATUS_UNAVAILABLE, "%s: HTTP status %ld", host, status);
    }
    free(host);
    return result;
}

static int begin_transfer(struct transfer *in, const char *url, struct error *err)
{
    *in->answer = (struct web_answer){0};
    if (!in->is_api && (strncasecmp(url, "https://", 8) != 0 || strlen(url) >= DOWNLOAD_URL_BYTES_MAX)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only https:// URLs are supported for image servers");
    }
    in->err = (struct error)ERROR_INIT;
    in->curl = curl_easy_init();
    if (in->curl == NULL) {
        core_oom();
    }
    set_options(in, url);
    return STATUS_OK;
}

static struct curl_slist *list_headers(const char *const *headers)
{
    struct curl_slist *list = NULL;
    for (; headers != NULL && *headers != NULL; headers++) {
        list = curl_slist_append(list, *headers);
    }
    return list;
}

/* Advances *offset by what the sink has taken. */
static int get_once(const struct web_download *download, int64_t *offset, struct web_answer *out, struct error *err)
{
    char range[32];
    struct transfer in = {.sink = download->sink,
                          .ud = download->ud,
                          .left = download->bytes_max - *offset,
                          .delivered = *offset,
                          .tolerant = download->tolerant,
                          .answer = out};
    if (begin_transfer(&in, download->url, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct curl_slist *headers = list_headers(download->headers);
    snprintf(range, sizeof range, "%" PRId64 "-", *offset - 1); /* an empty range would be refused */
    curl_easy_setopt(in.curl, CURLOPT_RANGE, *offset > 0 ? range : NULL);
    curl_easy_setopt(in.curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(in.curl, CURLOPT_NOBODY, (long)(download->sink == NULL));
    curl_easy_setopt(in.curl, CURLOPT_ACCEPT_ENCODING, download->compressed ? "" : NULL);
    const int status = perform_transfer(&in, download->url, err);
    curl_easy_cleanup(in.curl);
    curl_slist_free_all(headers);
    *offset = in.delivered;
    return status;
}

int web_get(const struct web_download *download, struct web_answer *out, struct error *err)
{
    struct retry retry = web_retry_begin();
    covey_assert(!download->compressed || download->rewind != NULL);
    for (int64_t offset = download->offset, furthest = offset;;) {
        const int status = get_once(download, &offset, out, err);
        if (offset > furthest) {
            furthest = offset;
            retry = web_retry_begin();
        }
        if (!out->transient || !web_retry_wait(&retry, out)) {
            return status;
        }
        *err = (struct error)ERROR_INIT;
        if (download->rewind != NULL && download->rewind(download->ud)) {
            offset = 0;
        }
    }
}

int web_head(const char *url, struct web_answer *out, struct error *err)
{
    char *architectures = xasprintf("LXD-Server-Architectures: %s", web.architectures);
    const char *const headers[] = {architectures, "LXD-Server-Version: 5.0.2", NULL};
    const int status = web_get(&(struct web_download){.url = url, .headers = headers}, out, err);
    free(architectures);
    return status;
}

/* ---- JSON ---- */

int web_collect(void *ud, const void *data, size_t len, struct error *err)
{
    buf_add(ud, data, len);
    return STATUS_OK;
}

bool web_discard(void *buffer)
{
    buf_free(buffer);
    return true;
}

static int parse_json_object(struct buf *text, json_t **out, struct error *err)
{
    json_error_t why;
    *out = json_loadb(text->data != NULL ? text->data : "", text->len, 0, &why);
    if (!json_is_object(*out)) {
        json_decref(*out);
        *out = NULL;
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image server's response is not a JSON object: %.100s",
                         why.text);
    }
    return STATUS_OK;
}

int web_json(const char *url, int64_t bytes_max, json_t **out, struct error *err)
{
    struct web_answer answer;
    struct buf text = {0};
    *out = NULL;
    const struct web_download download = {.url = url,
                                          .sink = web_collect,
                                          .rewind = web_discard,
                                          .ud = &text,
                                          .bytes_max = bytes_max,
                                          .tolerant = true,
                                          .compressed = true};
    int status = web_get(&download, &answer, err);
    if (status == STATUS_OK && answer.status >= 200 && answer.status <= 299) {
        status = parse_json_object(&text, out, err);
    } else if (status == STATUS_OK && answer.status != 404) {
        status =
            error_set(err, STATUS_UNAVAILABLE, "The image server returned HTTP status %lld", (long long)answer.status);
    }
    buf_free(&text);
    return status;
}

/* ---- requests to an API ---- */

int web_request(const json_t *in, json_t *out, struct error *err)
{
    struct web_answer answer;
    struct buf body = {0};
    struct transfer transfer = {.sink = web_collect,
                                .ud = &body,
                                .left = DOWNLOAD_API_BYTES_MAX,
                                .tolerant = true,
                                .is_api = true,
                                .answer = &answer};
    const char *url = json_text(in, "url"), *form = json_text(in, "form");
    if (begin_transfer(&transfer, url, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *authorization = xasprintf("Authorization: %s", json_text(in, "authorization"));
    struct curl_slist *headers = curl_slist_append(curl_slist_append(NULL, authorization), "Accept: application/json");
    CURL *curl = transfer.curl;
    if (json_is_true(json_object_get(in, "is_jose"))) {
        headers = curl_slist_append(headers, "Content-Type: application/jose+json");
    }
    curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(curl, CURLOPT_FOLLOWLOCATION, 0L);
    curl_easy_setopt(curl, CURLOPT_SHARE, NULL); /* libcurl would repeat the request if an old connection broke */
    if (json_object_get(in, "proxies") == NULL) {
        curl_easy_setopt(curl, CURLOPT_PROXY, "");
    }
    curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, (long)json_integer_value(json_object_get(in, "timeout_ms")));
    curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST, json_text(in, "method"));
    if (*form != '\0') {
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, form);
    }
    const int status = perform_transfer(&transfer, url, err);
    if (status == STATUS_OK) {
        char *encoded = base64_encode(body.len > 0 ? body.data : "", body.len);
        json_object_set_new(out, "status", json_integer(answer.status));
        json_object_set_new(out, "body", json_string(encoded));
        json_object_set_new(out, "retry_after_s", json_integer(answer.retry_after_s));
        json_object_set_new(out, "nonce", json_string(answer.nonce)); /* skips a text that is not UTF-8 */
        json_object_set_new(out, "location", json_string(answer.created));
        free(encoded);
    }
    curl_easy_cleanup(curl);
    curl_slist_free_all(headers);
    free(authorization);
    buf_free(&body);
    return status;
}

/* libcurl ends a transfer as soon as it has all data, which can be megabytes ahead of the limit. */
static void keep_to_rate(int64_t began_ms, size_t bytes, int64_t bytes_per_second)
{
    const int64_t due_ms = bytes_per_second > 0 ? began_ms + (int64_t)bytes * 1000 / bytes_per_second : 0;
    const int64_t early_ms = due_ms - time_mono_ms();
    if (early_ms > 0) {
        poll(NULL, 0, (int)early_ms);
    }
}

int web_send_signed(const struct web_signed *request, struct buf *response, struct web_answer *out, struct error *err)
{
    struct transfer transfer = {.sink = web_collect,
                                .ud = response,
                                .left = request->bytes_max,
                                .tolerant = true,
                                .is_api = true,
                                .answer = out};
    if (begin_transfer(&transfer, request->url, err) != STATUS_OK) {
        return (int)err->code;
    }
    const size_t len = request->body != NULL ? request->body->len : 0;
    const char *body = len > 0 ? request->body->data : "";
    struct curl_slist *headers = list_headers(request->headers);
    CURL *curl = transfer.curl;
    if (request->body != NULL) {
        curl_easy_setopt(curl, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)len);
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, body);
    }
    if (str_prefix(request->url, "http://")) { /* the proxy is for HTTPS */
        curl_easy_setopt(curl, CURLOPT_PROXY, "");
    }
    curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(curl, CURLOPT_FOLLOWLOCATION, 0L);
    curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST, request->method);
    curl_easy_setopt(curl, CURLOPT_RANGE, request->range);
    curl_easy_setopt(curl, CURLOPT_MAX_SEND_SPEED_LARGE, (curl_off_t)request->bytes_per_second);
    curl_easy_setopt(curl, CURLOPT_MAX_RECV_SPEED_LARGE, (curl_off_t)request->bytes_per_second);
    if (str_eq(request->method, "POST")) { /* a server may be silent while it joins the parts of a large object */
        curl_easy_setopt(curl, CURLOPT_LOW_SPEED_TIME, (long)(len > 0 ? JOINING_S_MAX : SILENCE_S_MAX));
    }
    const int64_t began_ms = time_mono_ms();
    const size_t had = response->len;
    const int status = perform_transfer(&transfer, request->url, err);
    curl_easy_cleanup(curl);
    curl_slist_free_all(headers);
    const bool sent = status == STATUS_OK && out->status / 100 == 2;
    keep_to_rate(began_ms, response->len - had + (sent ? len : 0), request->bytes_per_second);
    return status;
}

/* ---- uploads ---- */

static size_t read_file(char *out, size_t size, size_t count, void *ud)
{
    const struct web_upload *file = ud;
    const ssize_t n = read(file->fd, out, size * count);
    return n >= 0 ? (size_t)n : CURL_READFUNC_ABORT;
}

static int rewind_file(void *ud, curl_off_t offset, int origin)
{
    const struct web_upload *file = ud;
    return lseek(file->fd, offset, origin) >= 0 ? CURL_SEEKFUNC_OK : CURL_SEEKFUNC_FAIL;
}

static void add_body(CURL *curl, const struct web_upload *files, size_t count, curl_mime *form)
{
    if (count == 1) {
        curl_easy_setopt(curl, CURLOPT_POST, 1L);
        curl_easy_setopt(curl, CURLOPT_READFUNCTION, read_file);
        curl_easy_setopt(curl, CURLOPT_READDATA, &files[0]);
        curl_easy_setopt(curl, CURLOPT_SEEKFUNCTION, rewind_file);
        curl_easy_setopt(curl, CURLOPT_SEEKDATA, &files[0]);
        curl_easy_setopt(curl, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)files[0].size);
        return;
    }
    for (size_t i = 0; i < count && i < DOWNLOAD_FILES_MAX; i++) {
        curl_mimepart *part = curl_mime_addpart(form);
        curl_mime_name(part, i == 0 ? "metadata" : image_root_part(files[i].name));
        curl_mime_filename(part, files[i].name);
        curl_mime_data_cb(part, files[i].size, read_file, rewind_file, NULL, (void *)(uintptr_t)&files[i]);
    }
    curl_easy_setopt(curl, CURLOPT_MIMEPOST, form);
}

int web_post_files(const char *url, const struct web_upload *files, size_t count, const char *const *headers,
                   json_t **out, struct error *err)
{
    struct web_answer answer;
    struct buf text = {0};
    struct transfer in = {.sink = web_collect, .ud = &text, .left = DOWNLOAD_ANSWER_BYTES_MAX, .answer = &answer};
    *out = NULL;
    if (begin_transfer(&in, url, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct curl_slist *list = list_headers(headers);
    if (count == 1) {
        list = curl_slist_append(list, "Content-Type: application/octet-stream");
    }
    curl_mime *form = curl_mime_init(in.curl);
    add_body(in.curl, files, count, form);
    curl_easy_setopt(in.curl, CURLOPT_HTTPHEADER, list);
    curl_easy_setopt(in.curl, CURLOPT_FOLLOWLOCATION, 0L);
    int status = perform_transfer(&in, url, err);
    curl_slist_free_all(list);
    curl_mime_free(form);
    curl_easy_cleanup(in.curl);
    if (status == STATUS_OK) {
        status = parse_json_object(&text, out, err);
    }
    buf_free(&text);
    return status;
}
