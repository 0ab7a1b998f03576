/* The rules of OpenID Connect that the daemon and the command line share. Pure. */
#ifndef COVEY_SERVER_MODEL_OIDC_RULES_H
#define COVEY_SERVER_MODEL_OIDC_RULES_H

#include "proto/core/core.h"
#include <jansson.h>

enum {
    OIDC_REQUEST_MS = 10 * 1000, /* one request to the provider */
    OIDC_SECRET_BYTES = 32,      /* of a PKCE verifier, a state and a nonce, before they are written in hexadecimal */
};

/* ---- values of the keys oidc.* ---- */
int oidc_issuer_check(const char *value, struct error *err);
int oidc_word_check(const char *value, struct error *err); /* a client ID, an audience or the name of a claim */
int oidc_scopes_check(const char *value, struct error *err);
/* Splits scopes at spaces and commas. Returns a NULL-terminated array in the arena. */
char **oidc_scopes_split(const char *value, struct arena *arena);

/* ---- requests to the provider ---- */
bool oidc_url_is_loopback(const char *url);
const char *oidc_discovery_url(const char *issuer, struct arena *arena);
/* Checks that a discovery document belongs to the issuer. */
int oidc_discovery_check(const json_t *document, const char *issuer, struct error *err);
/* Returns the document's URL of this name, or NULL if it has none that uses HTTPS, or HTTP on loopback. */
const char *oidc_endpoint(const json_t *document, const char *name, struct error *err);
/* Encodes name, value, name, value, …, NULL as a form or a query. Empty values are left out. */
const char *oidc_form(const char *const *fields, struct arena *arena);
/* The S256 code challenge of a PKCE verifier. */
const char *oidc_code_challenge(const char *verifier, struct arena *arena);

struct oidc_response {
    int status;   /* of HTTP */
    json_t *body; /* an object, which is empty if the provider sent none; the caller releases it */
};
/* Reads the result of covey-download's `request`. */
struct oidc_response oidc_response_read(const json_t *result);
/* Describes a refusal by its OAuth error, or else by its HTTP status. */
const char *oidc_response_reason(const struct oidc_response *response, struct arena *arena);
/* A foreign text for an error message: at most 200 bytes of printable ASCII. NULL gives "". */
const char *oidc_printable(const char *text, struct arena *arena);

#endif
