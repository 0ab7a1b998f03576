/* The configured provider: its settings, its discovery document and its keys. Every member fetches the last two
 * itself, and stores them in its local database for the time in which the provider is down. Thread: any. */
#ifndef COVEY_SERVER_OIDC_PROVIDER_H
#define COVEY_SERVER_OIDC_PROVIDER_H

#include "claims.h"
#include "jwt.h"
#include "server/model/keys/oidc_rules.h"

#include <stdatomic.h>

/* The keys oidc.*, with their defaults. No string is NULL. */
struct oidc_settings {
    const char *issuer, *authorities;
    const char *client_id;
    const char *device_client_id; /* client_id unless it is set */
    const char *audience;
    char **scopes; /* NULL-terminated */
    struct claim_names claims;
    bool asks_userinfo; /* oidc.tokens=userinfo */
};

/* Immutable. A change of the settings or of the keys makes a new one. */
struct provider {
    uint64_t generation; /* what was verified with another generation must be verified again */
    struct oidc_settings settings;
    const json_t *discovery; /* NULL, like `keys`, until the first fetch */
    struct jwt_keys *keys;

    atomic_int references;
    struct arena arena;
    json_t *fetched; /* {"discovery": …, "jwks": …} */
};

void provider_load(void); /* at startup: reads what the last run has fetched */
/* Returns a reference, or NULL if no provider is configured. Never blocks. */
struct provider *provider_get(void);
/* The same for a caller that needs a provider: FAILED_PRECONDITION. */
struct provider *provider_require(struct error *err);
void provider_unref(struct provider *provider); /* NULL is fine */

/* Fetches the keys if an hour has passed, or a shorter time after a failure. Blocks. */
void provider_refresh_if_due(void);
/* Fetches the keys because some are missing, unless that was just done, and replaces *provider by the current one. The
 * keys are needed for a token of `issued_at` (Unix seconds; 0 = any keys). Blocks, unless `may_wait` is false: it then
 * returns RPC_LATER instead. UNAVAILABLE if the provider did not answer. */
int provider_refresh(struct provider **provider, int64_t issued_at, bool may_wait, struct error *err);
/* Checks that a provider with these settings answers and has usable keys. Blocks. */
int provider_check(const struct oidc_settings *settings, struct error *err);

struct provider_request {
    const char *url;
    const char *authorization; /* the header's value, or NULL */
    const char *form;          /* NULL means GET */
};
/* Sends a request with covey-download. Any HTTP response is a success, and anything else is UNAVAILABLE. Blocks. */
int provider_send(const struct oidc_settings *settings, const struct provider_request *request,
                  struct oidc_response *response, struct error *err);
/* The same for a request that an untrusted caller causes; their rate is limited. */
int provider_send_limited(const struct oidc_settings *settings, const struct provider_request *request,
                          struct oidc_response *response, struct error *err);

#endif
