/* Signed JSON Web Tokens, and the provider's keys. cjose verifies the signatures. Pure; a key set may be shared by
 * threads. Errors about a token are UNAUTHENTICATED with CAUSE_TOKEN, and name the cause. */
#ifndef COVEY_SERVER_OIDC_JWT_H
#define COVEY_SERVER_OIDC_JWT_H

#include "proto/core/core.h"
#include <jansson.h>

enum {
    JWT_TOLERANCE_S = 60, /* for the difference between the provider's clock and ours */
    JWT_KEYS_MAX = 100,
    JWT_RSA_BITS_MIN = 2048,
};

struct jwt_keys;
/* Imports the RSA and EC signing keys of a JWK set, and skips other keys. Returns NULL if none is usable. */
struct jwt_keys *jwt_keys_import(const json_t *set, struct error *err);
void jwt_keys_free(struct jwt_keys *keys); /* NULL is fine */

struct jwt {
    const char *text; /* borrowed */
    json_t *header, *claims;
};
/* Decodes a token, and checks its algorithm. Its claims are not trustworthy before jwt_verify(). Call jwt_clear() also
 * after an error. */
int jwt_decode(const char *text, struct jwt *out, struct error *err);
void jwt_clear(struct jwt *jwt);

struct jwt_expectation {
    const char *issuer;
    const char *audience;   /* must be in `aud`; if it is empty, one of `clients` must be in aud, azp or client_id */
    const char *clients[2]; /* may be empty */
    int64_t now;            /* Unix seconds */
};
/* Checks the issuer, the times and the audience. *expires_at includes the tolerance. */
int jwt_check_claims(const struct jwt *jwt, const struct jwt_expectation *expected, int64_t *expires_at,
                     struct error *err);
/* Verifies the signature. NOT_FOUND means that a newer key set might have the token's key. */
int jwt_verify(const struct jwt *jwt, const struct jwt_keys *keys, struct error *err);

/* Sets an error about a token. */
int jwt_refuse(struct error *err, const char *format, ...) __attribute__((format(printf, 2, 3)));

#endif
