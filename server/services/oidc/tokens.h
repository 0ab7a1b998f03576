/* Verifies tokens with the provider's keys, or by asking the provider. Thread: any. */
#ifndef COVEY_SERVER_OIDC_TOKENS_H
#define COVEY_SERVER_OIDC_TOKENS_H

#include "provider.h"

/* bearer_verifier.verify (proto/rpc/bearer.h) */
int tokens_authenticate(const char *token, bool may_wait, struct arena *arena, const struct account **account,
                        struct error *err);

/* Verifies a JWT that is meant for `audience`, or with "" for one of the configured clients. May replace *provider by
 * one with newer keys. Blocks only with `may_wait`, and otherwise may return RPC_LATER. Always call jwt_clear(). */
struct verified_jwt {
    struct jwt jwt;
    int64_t expires_at;
};
int tokens_verify_jwt(struct provider **provider, const char *token, const char *audience, bool may_wait,
                      struct verified_jwt *out, struct error *err);
/* Asks the provider for the claims of an access token's owner. The caller releases *claims. Blocks. */
int tokens_ask_userinfo(const struct provider *provider, const char *token, json_t **claims, struct error *err);

#endif
