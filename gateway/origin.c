/* See origin.h. */
#include "origin.h"

#include "proto/core/core.h"
#include <string.h>
#include <strings.h>

/* The length of "host[:port]" without the default port of the scheme. */
static size_t authority_length(const char *authority, bool tls)
{
    const char *suffix = tls ? ":443" : ":80";
    size_t length = strlen(authority);
    size_t suffix_length = strlen(suffix);
    bool has_default = length > suffix_length && strcmp(authority + length - suffix_length, suffix) == 0;
    return has_default ? length - suffix_length : length;
}

static bool origin_names_host(const struct origin_headers *headers)
{
    const char *separator = strstr(headers->origin, "://");
    if (separator == NULL || headers->host == NULL) {
        return false;
    }
    const char *authority = separator + strlen("://");
    bool origin_tls = str_prefix(headers->origin, "https:") || str_prefix(headers->origin, "wss:");
    size_t length = authority_length(authority, origin_tls);
    if (length != authority_length(headers->host, headers->tls) || strncasecmp(authority, headers->host, length) != 0) {
        return false;
    }
    if (origin_tls == headers->tls) {
        return true;
    }
    /* With different schemes (a proxy that terminates TLS, or a WebSocket library that always writes http://) only an
     * explicit port proves that both name the same server. */
    const char *colon = strrchr(authority, ':');
    return colon != NULL && strchr(colon, ']') == NULL && strcasecmp(authority, headers->host) == 0;
}

bool origin_is_foreign(const struct origin_headers *headers)
{
    /* Pages cannot set Sec-Fetch-Site, and it stays right behind a proxy that rewrites Host. */
    if (str_eq(headers->fetch_site, "same-origin") || str_eq(headers->fetch_site, "none")) {
        return false;
    }
    if (!str_empty(headers->fetch_site)) {
        return true;
    }
    /* pylxd names the local socket by a scheme that no page can have. */
    if (str_empty(headers->origin) || (!headers->tls && str_prefix(headers->origin, "ws+unix://"))) {
        return false;
    }
    return !origin_names_host(headers);
}

bool origin_is_allowed(const char *origin, const char *allowed)
{
    if (str_empty(allowed)) {
        return false;
    }
    return strcmp(allowed, "*") == 0 || (origin != NULL && strcasecmp(origin, allowed) == 0);
}
