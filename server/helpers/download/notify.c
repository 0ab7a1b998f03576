/* The command `notify`: sends one e-mail or one HTTP request for server/ha/alerts, without retries or redirects. */
#include "notify.h"

#include "download.h"

#include "proto/core/json_text.h"
#include <curl/curl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define HOST_NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-."
#define TEXT_LOGINS "AUTH=PLAIN;AUTH=LOGIN"
#define CHALLENGE_LOGINS "AUTH=CRAM-MD5;AUTH=DIGEST-MD5;AUTH=NTLM"

enum { REPLY_BYTES_MAX = 500, PAGE_BYTES_MAX = 200, SMTP_ERROR_MIN = 400, SMTP_PERMANENT_MIN = 500 };

struct delivery {
    bool is_mail;
    const char *body;
    size_t sent;
    char reply[REPLY_BYTES_MAX + 1]; /* the beginning of an HTTP body, or the last SMTP error */
    long smtp_error;
    bool error_continues; /* in the next line */
    char why[CURL_ERROR_SIZE];
};

/* Replaces all but printable ASCII, because the text reaches terminals. */
static void append_printable(char *out, size_t size, const char *data, size_t length)
{
    size_t used = strlen(out);
    for (size_t i = 0; i < length && used + 1 < size; i++) {
        out[used++] = (char)(data[i] >= ' ' && data[i] <= '~' ? data[i] : ' ');
    }
    out[used] = '\0';
}

static size_t on_body(char *data, size_t size, size_t count, void *ud)
{
    struct delivery *delivery = ud;
    append_printable(delivery->reply, PAGE_BYTES_MAX + 1, data, size * count);
    return size * count;
}

/* An error can have several lines, as in "550-The reason" and "550 A link", which all repeat the code. */
static size_t on_smtp_reply(char *data, size_t size, size_t count, void *ud)
{
    struct delivery *delivery = ud;
    char code[sizeof "550"];
    const size_t code_length = sizeof code - 1;
    size_t length = size * count;
    int64_t number = 0;
    while (length > 0 && (data[length - 1] == '\r' || data[length - 1] == '\n')) {
        length--;
    }
    if (length < code_length) {
        return size * count;
    }
    memcpy(code, data, code_length);
    code[code_length] = '\0';
    if (parse_i64(code, SMTP_ERROR_MIN, INT64_MAX, &number) != 0) {
        return size * count;
    }
    if (!delivery->error_continues) {
        delivery->smtp_error = (long)number;
        memcpy(delivery->reply, code, sizeof code);
    }
    delivery->error_continues = length > code_length && data[code_length] == '-';
    if (length > code_length) {
        append_printable(delivery->reply, sizeof delivery->reply, " ", 1);
        append_printable(delivery->reply, sizeof delivery->reply, data + code_length + 1, length - code_length - 1);
    }
    return size * count;
}

static size_t read_mail(char *out, size_t size, size_t count, void *ud)
{
    struct delivery *delivery = ud;
    const size_t length = strnlen(delivery->body + delivery->sent, size * count);
    memcpy(out, delivery->body + delivery->sent, length);
    delivery->sent += length;
    return length;
}

/* The URL's path is the name in EHLO. libcurl would send only the first label of the host's name, which servers that
 * demand a fully qualified name refuse. A short name gets the sender's domain. */
static void set_greeting(CURL *curl, const json_t *in)
{
    char host[HOST_NAME_MAX + 1] = "";
    const char *domain = strrchr(json_text(in, "from"), '@');
    if (gethostname(host, sizeof host - 1) != 0 || domain == NULL) {
        return;
    }
    char *name = strchr(host, '.') != NULL ? xstrdup(host) : xasprintf("%s.%s", host, domain + 1);
    if (name[strspn(name, HOST_NAME_CHARACTERS)] == '\0' && *host != '\0') {
        char *url = xasprintf("%s/%s", json_text(in, "url"), name);
        curl_easy_setopt(curl, CURLOPT_URL, url);
        free(url);
    }
    free(name);
}

/* Returns the list that the handle uses. */
static struct curl_slist *prepare_mail(CURL *curl, const json_t *in, struct delivery *delivery)
{
    struct curl_slist *recipients = curl_slist_append(NULL, json_text(in, "to"));
    set_greeting(curl, in);
    curl_easy_setopt(curl, CURLOPT_PROTOCOLS_STR, "smtp,smtps");
    curl_easy_setopt(curl, CURLOPT_USE_SSL,
                     (long)(json_is_true(json_object_get(in, "starttls")) ? CURLUSESSL_ALL : CURLUSESSL_NONE));
    curl_easy_setopt(curl, CURLOPT_MAIL_FROM, json_text(in, "from"));
    curl_easy_setopt(curl, CURLOPT_MAIL_RCPT, recipients);
    curl_easy_setopt(curl, CURLOPT_UPLOAD, 1L);
    curl_easy_setopt(curl, CURLOPT_READFUNCTION, read_mail);
    curl_easy_setopt(curl, CURLOPT_READDATA, delivery);
    curl_easy_setopt(curl, CURLOPT_HEADERFUNCTION, on_smtp_reply);
    curl_easy_setopt(curl, CURLOPT_HEADERDATA, delivery);
    return recipients;
}

/* Returns the list that the handle uses. */
static struct curl_slist *prepare_request(CURL *curl, const json_t *in, const struct delivery *delivery)
{
    struct curl_slist *headers = curl_slist_append(NULL, "Expect:");
    const json_t *given = json_object_get(in, "headers");
    for (size_t i = 0; i < json_array_size(given); i++) {
        headers = curl_slist_append(headers, json_string_value(json_array_get(given, i)));
    }
    curl_easy_setopt(curl, CURLOPT_PROTOCOLS_STR, "http,https");
    curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
    if (*delivery->body != '\0') {
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, delivery->body);
    }
    return headers;
}

static const char *describe_code(const struct delivery *delivery, CURLcode code)
{
    switch (code) {
    case CURLE_PEER_FAILED_VERIFICATION:
        return "the server's certificate is not trusted, has expired, or has another name";
    case CURLE_USE_SSL_FAILED:
        return "the server does not offer STARTTLS";
    case CURLE_LOGIN_DENIED:
        return delivery->is_mail && delivery->smtp_error == 0 ? "the server offers no login with a password"
                                                              : "the server has refused the login";
    case CURLE_OPERATION_TIMEDOUT:
        return delivery->is_mail ? "the server does not answer in time, or expects security=tls"
                                 : "the server does not answer in time";
    case CURLE_SSL_CONNECT_ERROR:
        return delivery->is_mail ? "TLS has failed; the server may expect security=starttls" : "TLS has failed";
    default:
        return curl_easy_strerror(code);
    }
}

static void describe_failure(CURL *curl, const struct delivery *delivery, CURLcode code, long status, json_t *out)
{
    char detail[REPLY_BYTES_MAX + 1] = "";
    const char *source = delivery->reply[0] != '\0' ? delivery->reply : delivery->why;
    curl_off_t retry_after_s = 0;
    json_t *reason = NULL;
    bool refuses_content = false;
    if (!delivery->is_mail && code == CURLE_OK) {
        reason = json_sprintf("HTTP status %ld", status);
        refuses_content = status / 100 == 4 && status != 401 && status != 404 && !retry_status_is_transient(status);
    } else if (delivery->smtp_error != 0 && code != CURLE_LOGIN_DENIED) {
        reason = json_sprintf("SMTP error %ld", delivery->smtp_error);
        refuses_content = delivery->smtp_error >= SMTP_PERMANENT_MIN && delivery->sent > 0;
    } else {
        reason = json_string(describe_code(delivery, code));
    }
    append_printable(detail, sizeof detail, source, strlen(source));
    for (size_t length = strlen(detail); length > 0 && detail[length - 1] == ' ';) {
        detail[--length] = '\0';
    }
    curl_easy_getinfo(curl, CURLINFO_RETRY_AFTER, &retry_after_s);
    json_object_update_new(out,
                           json_pack("{s:o, s:s, s:b, s:I}", "failure", reason, "detail", detail, "refuses_content",
                                     refuses_content, "retry_after_s", (json_int_t)retry_after_s));
}

/* libcurl tries only its favorite of the offered logins, even Kerberos without a ticket. A login always has TLS, so
 * the plain ones are safe, and they work with every store of passwords. The others are for servers without them. */
static CURLcode send_mail(CURL *curl, const struct delivery *delivery, int64_t timeout_ms)
{
    const int64_t end_ms = time_mono_ms() + timeout_ms;
    curl_easy_setopt(curl, CURLOPT_LOGIN_OPTIONS, TEXT_LOGINS);
    const CURLcode code = curl_easy_perform(curl);
    const int64_t left_ms = end_ms - time_mono_ms();
    if (code != CURLE_LOGIN_DENIED || delivery->smtp_error != 0 || left_ms <= 0) {
        return code;
    }
    curl_easy_setopt(curl, CURLOPT_LOGIN_OPTIONS, CHALLENGE_LOGINS);
    curl_easy_setopt(curl, CURLOPT_FRESH_CONNECT, 1L);
    curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, (long)left_ms);
    return curl_easy_perform(curl);
}

int notify_send(const json_t *in, json_t *out, struct error *err)
{
    const char *url = json_text(in, "url");
    struct delivery delivery = {.is_mail = str_prefix(url, "smtp"), .body = json_text(in, "body")};
    const int64_t timeout_ms = json_integer_value(json_object_get(in, "timeout_ms"));
    long status = 0;
    CURL *curl = curl_easy_init();
    if (curl == NULL) {
        core_oom();
    }
    web_set_connection_options(curl);
    if (!str_prefix(url, "https://")) { /* the proxy is for HTTPS */
        curl_easy_setopt(curl, CURLOPT_PROXY, "");
    }
    curl_easy_setopt(curl, CURLOPT_URL, url);
    curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, (long)timeout_ms);
    curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, delivery.why);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, &delivery);
    if (*json_text(in, "username") != '\0') {
        curl_easy_setopt(curl, CURLOPT_USERNAME, json_text(in, "username"));
        curl_easy_setopt(curl, CURLOPT_PASSWORD, json_text(in, "password"));
    }
    struct curl_slist *list =
        delivery.is_mail ? prepare_mail(curl, in, &delivery) : prepare_request(curl, in, &delivery);
    const CURLcode code = delivery.is_mail ? send_mail(curl, &delivery, timeout_ms) : curl_easy_perform(curl);
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &status);
    if (code != CURLE_OK || (!delivery.is_mail && status / 100 != 2)) {
        describe_failure(curl, &delivery, code, status, out);
    }
    curl_easy_cleanup(curl);
    curl_slist_free_all(list);
    return STATUS_OK;
}
