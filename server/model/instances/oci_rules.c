/* See oci_rules.h. */
#include "oci_rules.h"

#include <arpa/inet.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define DIGITS "0123456789"
#define LOWER_CASE "abcdefghijklmnopqrstuvwxyz" DIGITS
#define ALPHANUMERIC "ABCDEFGHIJKLMNOPQRSTUVWXYZ" LOWER_CASE
#define HTTPS "https://"

enum { DURATION_MS_MAX = 24 * 3600 * 1000, INTERVAL_MS_MIN = 100, URL_BYTES_MAX = 8192 };

/* ---- names ---- */

bool oci_digest_valid(const char *text)
{
    return str_prefix(text, "sha256:") && strlen(text) == OCI_DIGEST_BYTES &&
           strspn(text + strlen("sha256:"), DIGITS "abcdef") == OCI_DIGEST_BYTES - strlen("sha256:");
}

/* Each component begins and ends with a letter or digit, so none is empty or "..". */
static bool is_repository(const char *name)
{
    for (;;) {
        const size_t length = strspn(name, LOWER_CASE "._-");
        if (length == 0 || strchr(LOWER_CASE, name[0]) == NULL || strchr(LOWER_CASE, name[length - 1]) == NULL) {
            return false;
        }
        if (name[length] != '/') {
            return name[length] == '\0';
        }
        name += length + 1;
    }
}

static int refuse_reference(const char *text, const char *rule, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid image name \"%.200s\": %s", text, rule);
}

int oci_reference_parse(const char *text, struct oci_reference *out, struct error *err)
{
    const size_t name_length = strcspn(text, ":@");
    const char *rest = text + name_length;
    *out = (struct oci_reference){0};
    if (name_length <= OCI_NAME_BYTES_MAX) {
        memcpy(out->repository, text, name_length);
    }
    if (!is_repository(out->repository)) {
        return refuse_reference(
            text, "a repository has up to 255 lower-case letters and digits, separated by \".\", \"_\", \"-\" or \"/\"",
            err);
    }
    if (*rest == ':') {
        const size_t length = strcspn(++rest, "@");
        if (length == 0 || length > OCI_TAG_BYTES_MAX || strspn(rest, ALPHANUMERIC "._-") != length ||
            strchr(".-", *rest) != NULL) {
            return refuse_reference(text, "a tag has up to 128 letters, digits, \".\", \"_\" and \"-\"", err);
        }
        memcpy(out->tag, rest, length);
        rest += length;
    }
    if (*rest == '@' && !oci_digest_valid(rest + 1)) {
        return refuse_reference(text, "a digest is \"sha256:\" and 64 hexadecimal digits", err);
    }
    if (*rest == '@') {
        memcpy(out->digest, rest + 1, OCI_DIGEST_BYTES);
    } else if (out->tag[0] == '\0') {
        snprintf(out->tag, sizeof out->tag, "latest");
    }
    return STATUS_OK;
}

/* The last "@" counts, because users do not escape every character of a password. */
char *url_without_credentials(const char *url, struct arena *arena)
{
    const char *scheme = strstr(url, "://"), *at = strrchr(url, '@');
    const int kept = scheme != NULL && scheme < at ? (int)(scheme - url + strlen("://")) : 0;
    return at != NULL ? arena_printf(arena, "%.*s%s", kept, url, at + 1) : arena_strdup(arena, url);
}

static char *percent_decode(const char *text, size_t length, struct arena *arena)
{
    char *out = arena_alloc(arena, length + 1), *end = out;
    for (size_t i = 0; i < length; i++) {
        uint8_t byte = 0;
        const bool escaped = text[i] == '%' && i + 2 < length &&
                             hex_decode((const char[]){text[i + 1], text[i + 2], '\0'}, &byte, 1) == 0 && byte != 0;
        *end++ = (char)(escaped ? byte : text[i]);
        i += escaped ? 2 : 0;
    }
    return out;
}

int oci_registry_parse(const char *url, struct arena *arena, struct oci_registry *out, struct error *err)
{
    if (!str_prefix(url, HTTPS) || strlen(url) > URL_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A registry must be an https:// URL of at most %d bytes",
                         URL_BYTES_MAX);
    }
    const char *user = url + strlen(HTTPS), *at = strrchr(url, '@');
    out->credentials = percent_decode(user, at != NULL ? (size_t)(at - user) : 0, arena);
    out->url = url_without_credentials(url, arena);
    const char *host = out->url + strlen(HTTPS);
    for (char *end = out->url + strlen(out->url); end > host && end[-1] == '/'; end--) {
        end[-1] = '\0';
    }
    const size_t length = strspn(host, ALPHANUMERIC ".-_:[]");
    out->host = arena_strndup(arena, host, length);
    out->prefix = arena_strdup(arena, host[length] == '/' ? host + length + 1 : "");
    if (length == 0 || (host[length] != '\0' && !is_repository(out->prefix))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A registry's URL must be https://HOST[:PORT][/PREFIX]");
    }
    if (at != NULL && (strchr(out->credentials, ':') == NULL || !str_plain(out->credentials) ||
                       !utf8_valid(out->credentials, strlen(out->credentials)))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The credentials in a registry's URL must be USER:PASSWORD");
    }
    return STATUS_OK;
}

/* ---- commands ---- */

/* Reads one word and advances *text. Returns false if a quote is not closed. */
static bool read_word(const char **text, struct buf *word)
{
    const char *at = *text;
    char quote = '\0';
    for (; *at != '\0' && (quote != '\0' || strchr(" \t\n", *at) == NULL); at++) {
        if (*at == quote) {
            quote = '\0';
        } else if (quote == '\0' && (*at == '\'' || *at == '"')) {
            quote = *at;
        } else if (*at == '\\' && at[1] != '\0' &&
                   (quote == '\0' || (quote == '"' && strchr("$`\"\\\n", at[1]) != NULL))) {
            at++;
            buf_add(word, at, *at == '\n' ? 0 : 1);
        } else {
            buf_add(word, at, 1);
        }
    }
    *text = at;
    return quote == '\0';
}

int command_split(const char *text, json_t **out, struct error *err)
{
    *out = json_array();
    for (text += strspn(text, " \t\n"); *text != '\0'; text += strspn(text, " \t\n")) {
        struct buf word = {0};
        const bool closed = read_word(&text, &word);
        const bool added = json_array_append_new(*out, json_string(word.len > 0 ? word.data : "")) == 0;
        buf_free(&word);
        if (!closed || !added) {
            json_decref(*out);
            *out = NULL;
            return error_set(err, STATUS_INVALID_ARGUMENT, "The command %s",
                             closed ? "is not UTF-8" : "has a quote that is not closed");
        }
    }
    return STATUS_OK;
}

char *command_join(const json_t *words, size_t first)
{
    struct buf text = {0};
    for (size_t i = first; i < json_array_size(words); i++) {
        const char *word = json_string_value(json_array_get(words, i));
        const bool plain = *word != '\0' && word[strspn(word, ALPHANUMERIC "_-+=./:,@%")] == '\0';
        buf_printf(&text, "%s%s", i > first ? " " : "", plain ? "" : "'");
        for (; *word != '\0'; word++) {
            buf_add(&text, *word == '\'' ? "'\\''" : word, *word == '\'' ? strlen("'\\''") : 1);
        }
        buf_puts(&text, plain ? "" : "'");
    }
    return buf_take(&text);
}

/* ---- values ---- */

bool duration_parse(const char *text, int64_t *ms)
{
    static const struct {
        const char *name;
        int64_t ms;
    } units[] = {{"ms", 1}, {"s", 1000}, {"m", 60000}, {"h", 3600000}};
    enum { UNITS = countof(units), DIGITS_MAX = 8 };
    *ms = 0;
    if (str_eq(text, "0")) {
        return true;
    }
    do {
        const size_t digits = strspn(text, DIGITS);
        size_t unit = 0;
        while (unit < UNITS && !str_prefix(text + digits, units[unit].name)) {
            unit++;
        }
        if (digits == 0 || digits > DIGITS_MAX || unit == UNITS) {
            return false;
        }
        *ms += strtoll(text, NULL, 10) * units[unit].ms;
        text += digits + strlen(units[unit].name);
    } while (*text != '\0' && *ms <= DURATION_MS_MAX);
    return *ms <= DURATION_MS_MAX;
}

int signal_parse(const char *text)
{
    int64_t number = 0;
    if (parse_i64(text, 1, SIGRTMAX, &number) == 0) {
        return (int)number;
    }
    text += strncasecmp(text, "SIG", strlen("SIG")) == 0 ? strlen("SIG") : 0;
    if (strncasecmp(text, "RTMIN", strlen("RTMIN")) == 0) {
        text += strlen("RTMIN");
        return *text == '\0' || (*text == '+' && parse_i64(text + 1, 0, SIGRTMAX - SIGRTMIN, &number) == 0)
                   ? SIGRTMIN + (int)number
                   : 0;
    }
    for (int signo = 1; signo <= SIGSYS; signo++) {
        if (sigabbrev_np(signo) != NULL && strcasecmp(sigabbrev_np(signo), text) == 0) {
            return signo;
        }
    }
    return 0;
}

int oci_check_command(const char *value, struct error *err)
{
    json_t *words = NULL;
    const int status = command_split(value, &words, err);
    json_decref(words);
    return status;
}

int oci_check_variables(const char *value, struct error *err)
{
    json_t *words = NULL;
    int status = command_split(value, &words, err);
    for (size_t i = 0; i < json_array_size(words) && status == STATUS_OK; i++) {
        const char *pair = json_string_value(json_array_get(words, i));
        if (*pair == '=' || strchr(pair, '=') == NULL) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "Word %zu must be NAME=VALUE", i + 1);
        }
    }
    json_decref(words);
    return status;
}

int oci_check_directory(const char *value, struct error *err)
{
    return value[0] == '/' ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Must be an absolute path");
}

int oci_check_duration(const char *value, struct error *err)
{
    int64_t ms = 0;
    return duration_parse(value, &ms)
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Must be a duration of up to 24h, such as 30s or 1m30s");
}

int oci_check_interval(const char *value, struct error *err)
{
    int64_t ms = 0;
    return duration_parse(value, &ms) && ms >= INTERVAL_MS_MIN
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Must be a duration from %dms to 24h, such as 30s or 1m30s",
                           INTERVAL_MS_MIN);
}

int oci_check_nameservers(const char *value, struct error *err)
{
    for (value += strspn(value, ", "); *value != '\0'; value += strspn(value, ", ")) {
        char item[INET6_ADDRSTRLEN + 1];
        struct in6_addr address;
        const size_t length = strcspn(value, ", ");
        snprintf(item, sizeof item, "%.*s", (int)(length < sizeof item ? length : 0), value);
        if (inet_pton(strchr(item, ':') != NULL ? AF_INET6 : AF_INET, item, &address) != 1) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Must be IP addresses, separated by commas");
        }
        value += length;
    }
    return STATUS_OK;
}

int oci_check_domains(const char *value, struct error *err)
{
    return value[strspn(value, ALPHANUMERIC ".-_, ")] == '\0'
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Must be domain names, separated by commas");
}

int oci_check_hosts(const char *value, struct error *err)
{
    return value[strspn(value, ALPHANUMERIC ".-_:[], ")] == '\0'
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Must be HOST or HOST:PORT, separated by commas, not URLs");
}
