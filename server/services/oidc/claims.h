/* From a provider's claims to an account. Pure. */
#ifndef COVEY_SERVER_OIDC_CLAIMS_H
#define COVEY_SERVER_OIDC_CLAIMS_H

#include "proto/rpc/account.h"
#include <jansson.h>

struct claim_names {
    const char *label;
    const char *groups; /* "" if groups are not used */
};

/* Returns the claim of this name. If there is none, dots in the name separate the members of nested objects. */
const json_t *claims_find(const json_t *claims, const char *name);
/* The claims must be verified. Returns NULL, with an error about the token, if they describe no account. */
const struct account *claims_account(const json_t *claims, const struct claim_names *names, const char *issuer,
                                     int64_t expires_at, struct arena *arena, struct error *err);

#endif
