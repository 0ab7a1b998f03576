/* Bearer tokens. The daemon verifies them; the gateway passes them on, tells their callers apart, and adds the headers
 * that a client needs to log in to a 401 response. */
#include "proto/rpc/bearer.h"

#include "settings.h"

#include <stdlib.h>
#include <string.h>

#define SCHEME "Bearer "

const char *bearer_of_request(const struct request *r)
{
    return r->peer->tls ? bearer_token(request_header(r, "Authorization")) : NULL;
}

/* A token that is too long, or is no legal metadata, is changed into one that the daemon refuses for that cause. */
static void remember_token(struct peer *peer, const char *token)
{
    free(peer->authorization);
    peer->authorization = xasprintf(SCHEME "%.*s", BEARER_TOKEN_BYTES_MAX + 1, token);
    char *c = peer->authorization;
    for (; *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') {
            *c = '"';
        }
    }
    sha256_hex(peer->authorization, (size_t)(c - peer->authorization), peer->token_digest);
}

void bearer_read(struct request *r)
{
    const char *token = bearer_of_request(r);
    if (token == NULL) {
        return;
    }
    if (r->peer->authorization == NULL || strcmp(r->peer->authorization + strlen(SCHEME), token) != 0) {
        remember_token(r->peer, token);
    }
    r->authorization = arena_strdup(&r->arena, r->peer->authorization);
    memcpy(r->token_digest, r->peer->token_digest, sizeof r->token_digest);
    if (r->peer->cert_base64 == NULL && r->login[0] == '\0' && !str_eq(r->peer->fingerprint, r->token_digest)) {
        memcpy(r->peer->fingerprint, r->token_digest, sizeof r->token_digest);
        connection_recognise(r->peer); /* connections.c ranks the connection by its token */
    }
}

void bearer_refuse(struct request *r, const char *text)
{
    answer_error(r, 401, text);
    if (r->settings != NULL) {
        r->headers = r->settings->challenge;
        r->header_count = r->settings->challenge_count;
    }
}
