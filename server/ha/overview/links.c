/* Status links. A login is a write, so a browser cannot get one without a leader. A link lets it read the status of
 * such an outage, and nothing else.
 *
 * Nothing is stored. The secret is "SIGNATURE.EXPIRY.SCOPE", where SCOPE is "all", or "only" and the creator's projects
 * in Base64. The signature covers the view's revision, so any change of trust or roles ends the link. */
#include "overview.h"

#include "proto/rpc/roles.h"
#include "server/core/base/channels.h"
#include "server/core/base/timestamp.h"
#include "server/core/listener/listener.h"
#include "server/model/address.h"
#include "server/model/known_hosts.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <openssl/crypto.h>
#include <openssl/hmac.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

enum { LINK_SECONDS = 60 * 60, KEY_BYTES = 32, SIGNATURE_BYTES = 32, SIGNATURE_DIGITS = 2 * SIGNATURE_BYTES };

static char key[2 * KEY_BYTES + 1]; /* of this process */

static void create_key(void)
{
    random_hex(key, KEY_BYTES);
}

static int sign(const char *claims, char signature[SIGNATURE_DIGITS + 1], struct arena *arena, struct error *err)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    uint8_t digest[SIGNATURE_BYTES];
    pthread_once(&once, create_key);
    const struct view *view = view_get();
    const char *text =
        arena_printf(arena, "%" PRIu64 " %" PRIu64 " %s", view->message->epoch, view->message->revision, claims);
    view_unref(view);
    if (HMAC(EVP_sha256(), key, sizeof key, (const uint8_t *)text, strlen(text), digest, NULL) == NULL) {
        return error_set(err, STATUS_INTERNAL, "Failed to sign the status link");
    }
    hex_encode(digest, sizeof digest, signature);
    return STATUS_OK;
}

static const char *scope_of(const struct caller *caller, struct arena *arena)
{
    if (rpc_views_server(caller)) {
        return "all";
    }
    struct buf scope = {0};
    buf_printf(&scope, "only");
    for (char **project = caller->projects; project != NULL && *project != NULL; project++) {
        char *encoded = base64_encode(*project, strlen(*project));
        buf_printf(&scope, ".%s", encoded);
        free(encoded);
    }
    const char *text = arena_strdup(arena, scope.data);
    buf_free(&scope);
    return text;
}

/* Prefers an IP address, because the DNS server may be one of the stopped instances. */
static char *browser_address(struct arena *arena)
{
    char core[ADDRESS_MAX], cluster[ADDRESS_MAX];
    listener_get(core, sizeof core, cluster, sizeof cluster);
    const char *address = *core != '\0' && !address_wildcard(core) ? core : cluster;
    const char *end = strrchr(address, ':'), *port = strrchr(*core != '\0' ? core : cluster, ':');
    if (end == NULL || port == NULL || address_wildcard(address)) {
        return "";
    }
    const char *host = arena_strndup(arena, address, (size_t)(end - address));
    char *ips = known_hosts_get(host);
    if (ips != NULL) {
        ips[strcspn(ips, " ")] = '\0';
        host = strchr(ips, ':') != NULL ? arena_printf(arena, "[%s]", ips) : arena_strdup(arena, ips);
    }
    free(ips);
    return arena_printf(arena, "%s%s", host, port);
}

int links__create(struct rpc_call *call, const Covey__V1__GetStatusLinkRequest *request,
                  Covey__V1__StatusLink **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    char signature[SIGNATURE_DIGITS + 1];
    const int64_t expiry_s = time_unix_ns() / NS_PER_S + LINK_SECONDS;
    const char *claims = arena_printf(arena, "%" PRId64 ".%s", expiry_s, scope_of(rpc_caller(call), arena));
    if (sign(claims, signature, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__StatusLink *link = *response = arena_alloc(arena, sizeof *link);
    covey__v1__status_link__init(link);
    link->secret = arena_printf(arena, "%s.%s", signature, claims);
    link->address = browser_address(arena);
    link->expires_at = timestamp_make(expiry_s * NS_PER_S, arena);
    return STATUS_OK;
}

int links__refuse(struct error *err)
{
    return error_set(err, STATUS_PERMISSION_DENIED,
                     "The status link is invalid or has ended, as it does when the cluster has a leader again");
}

int links__verify(const char *secret, struct caller *creator, struct arena *arena, struct error *err)
{
    char expected[SIGNATURE_DIGITS + 1];
    if (str_empty(secret)) {
        return error_invalid(err, "secret", "The secret of a status link is required");
    }
    char *rest = arena_strdup(arena, secret);
    const char *signature = strsep(&rest, ".");
    if (rest == NULL || strlen(signature) != SIGNATURE_DIGITS) {
        return links__refuse(err);
    }
    if (sign(rest, expected, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (CRYPTO_memcmp(signature, expected, SIGNATURE_DIGITS) != 0 ||
        strtoll(strsep(&rest, "."), NULL, 10) <= time_unix_ns() / NS_PER_S) {
        return links__refuse(err);
    }
    *creator =
        (struct caller){.class = CALLER_CLIENT, .restricted = !str_eq(strsep(&rest, "."), "all"), .arena = arena};
    creator->projects = arena_alloc(arena, strlen(secret) * sizeof(void *));
    for (size_t count = 0; rest != NULL; count++) {
        size_t length = 0;
        uint8_t *project = base64_decode(strsep(&rest, "."), &length);
        covey_assert(project != NULL); /* this process has signed it */
        creator->projects[count] = arena_strndup(arena, (const char *)project, length);
        free(project);
    }
    return STATUS_OK;
}
