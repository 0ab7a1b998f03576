/* See oidc_rules.h. */
#include "oidc_rules.h"

#include "server/model/syntax.h"

#include "proto/core/url.h"
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { URL_BYTES_MAX = 2048, WORD_BYTES = 255, SCOPES_BYTES_MAX = 1024, QUOTE_BYTES_MAX = 200, SHA256_BYTES = 32 };

/* Visible ASCII that needs no quoting in a header or in JSON. */
static bool is_token(const char *text, const char *also)
{
    for (; *text != '\0'; text++) {
        if ((*text <= ' ' || *text > '~' || *text == '"' || *text == '\\') && strchr(also, *text) == NULL) {
            return false;
        }
    }
    return true;
}

/* The part of an http:// or https:// URL after the scheme, or NULL. */
static const char *authority_of(const char *url)
{
    return str_prefix(url, "https://") || str_prefix(url, "http://") ? strchr(url, '/') + 2 : NULL;
}

bool oidc_url_is_loopback(const char *url)
{
    const char *authority = authority_of(url);
    if (authority == NULL || memchr(authority, '@', strcspn(authority, "/")) != NULL) {
        return false;
    }
    char host[sizeof "127.255.255.255"];
    const size_t length = str_prefix(authority, "[::1]") ? strlen("[::1]") : strcspn(authority, ":/");
    if (length >= sizeof host || strchr(":/", authority[length]) == NULL) {
        return false;
    }
    snprintf(host, sizeof host, "%.*s", (int)length, authority);
    return str_eq(host, "localhost") || str_eq(host, "[::1]") || (str_prefix(host, "127.") && ipv4_valid(host));
}

static bool is_secure_url(const char *url)
{
    const char *authority = authority_of(url);
    return authority != NULL && strchr(":/", *authority) == NULL && strlen(url) <= URL_BYTES_MAX && is_token(url, "") &&
           (str_prefix(url, "https://") || oidc_url_is_loopback(url));
}

int oidc_issuer_check(const char *value, struct error *err)
{
    if (!is_secure_url(value) || strpbrk(value, "?#@") != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Value must be an https:// URL (http:// only on loopback) of at most %d bytes, without "
                         "spaces, user name, query or fragment",
                         URL_BYTES_MAX);
    }
    return STATUS_OK;
}

int oidc_word_check(const char *value, struct error *err)
{
    if (strlen(value) > WORD_BYTES || !is_token(value, "")) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Value must have at most %d ASCII characters, without spaces, quotes or backslashes",
                         WORD_BYTES);
    }
    return STATUS_OK;
}

char **oidc_scopes_split(const char *value, struct arena *arena)
{
    char **scopes = arena_alloc(arena, (strlen(value) / 2 + 2) * sizeof *scopes), **next = scopes, *rest = NULL;
    for (char *scope = strtok_r(arena_strdup(arena, value), ", ", &rest); scope != NULL;
         scope = strtok_r(NULL, ", ", &rest)) {
        *next++ = scope;
    }
    return scopes;
}

int oidc_scopes_check(const char *value, struct error *err)
{
    if (strlen(value) > SCOPES_BYTES_MAX || !is_token(value, " ")) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Value must have at most %d ASCII characters, without quotes or backslashes",
                         SCOPES_BYTES_MAX);
    }
    struct arena arena;
    arena_init(&arena);
    bool has_openid = false;
    for (char **scope = oidc_scopes_split(value, &arena); *scope != NULL; scope++) {
        has_openid = has_openid || str_eq(*scope, "openid");
    }
    arena_clear(&arena);
    return has_openid ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "The scopes must include openid");
}

const char *oidc_discovery_url(const char *issuer, struct arena *arena)
{
    const size_t length = strlen(issuer);
    const bool has_slash = length > 0 && issuer[length - 1] == '/';
    return arena_printf(arena, "%s%s.well-known/openid-configuration", issuer, has_slash ? "" : "/");
}

int oidc_discovery_check(const json_t *document, const char *issuer, struct error *err)
{
    const char *named = json_string_value(json_object_get(document, "issuer"));
    if (named == NULL || !is_token(named, "")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the discovery document names no issuer");
    }
    if (!str_eq(named, issuer)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the provider's issuer is \"%.300s\", which must match exactly",
                         named);
    }
    return STATUS_OK;
}

const char *oidc_endpoint(const json_t *document, const char *name, struct error *err)
{
    const char *url = json_string_value(json_object_get(document, name));
    const char *issuer = json_string_value(json_object_get(document, "issuer"));
    if (url == NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "the provider's discovery document has no %s", name);
        return NULL;
    }
    /* A provider elsewhere must not direct requests to plain HTTP services of this host. */
    if (!is_secure_url(url) || (!str_prefix(url, "https://") && (issuer == NULL || !oidc_url_is_loopback(issuer)))) {
        error_set(err, STATUS_FAILED_PRECONDITION, "the provider's %s is not an https:// URL", name);
        return NULL;
    }
    return url;
}

const char *oidc_form(const char *const *fields, struct arena *arena)
{
    struct buf form = {0};
    for (; fields[0] != NULL; fields += 2) {
        if (str_empty(fields[1])) {
            continue;
        }
        buf_printf(&form, "%s%s=", form.len > 0 ? "&" : "", fields[0]);
        url_escape(&form, fields[1]);
    }
    const char *text = arena_strdup(arena, form.len > 0 ? form.data : "");
    buf_free(&form);
    return text;
}

const char *oidc_code_challenge(const char *verifier, struct arena *arena)
{
    char hex[2 * SHA256_BYTES + 1];
    uint8_t digest[SHA256_BYTES];
    sha256_hex(verifier, strlen(verifier), hex);
    covey_assert(hex_decode(hex, digest, sizeof digest) == 0);
    char *standard = base64_encode(digest, sizeof digest);
    char *challenge = arena_strndup(arena, standard, strcspn(standard, "="));
    free(standard);
    for (char *c = strpbrk(challenge, "+/"); c != NULL; c = strpbrk(c, "+/")) {
        *c = *c == '+' ? '-' : '_';
    }
    return challenge;
}

struct oidc_response oidc_response_read(const json_t *result)
{
    const char *encoded = json_string_value(json_object_get(result, "body"));
    size_t length = 0;
    uint8_t *text = str_empty(encoded) ? NULL : base64_decode(encoded, &length);
    json_t *body = text != NULL ? json_loadb((const char *)text, length, 0, NULL) : NULL;
    free(text);
    if (!json_is_object(body)) {
        json_decref(body);
        body = json_object();
    }
    return (struct oidc_response){(int)json_integer_value(json_object_get(result, "status")), body};
}

const char *oidc_response_reason(const struct oidc_response *response, struct arena *arena)
{
    const char *code = oidc_printable(json_string_value(json_object_get(response->body, "error")), arena);
    const char *detail = oidc_printable(json_string_value(json_object_get(response->body, "error_description")), arena);
    if (*code == '\0') {
        return arena_printf(arena, "HTTP status %d", response->status);
    }
    return *detail != '\0' ? arena_printf(arena, "%s (%s)", code, detail) : code;
}

const char *oidc_printable(const char *text, struct arena *arena)
{
    char *copy = arena_printf(arena, "%.*s", QUOTE_BYTES_MAX, text != NULL ? text : "");
    for (char *c = copy; *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') {
            *c = '?';
        }
    }
    return copy;
}
