/* Verified tokens by their digest, so that a request costs neither a signature check nor a request to the provider.
 * When the cache is full, the oldest entry is dropped. Thread: any; nothing blocks. */
#ifndef COVEY_SERVER_OIDC_TOKEN_CACHE_H
#define COVEY_SERVER_OIDC_TOKEN_CACHE_H

#include "proto/rpc/account.h"

enum { TOKEN_CACHE_BYTES_MAX = 16 << 20 }; /* about 40,000 tokens with a few groups each */

struct cached_token {
    uint64_t generation;           /* of the provider that verified it */
    int64_t fresh_until_ms;        /* monotonic; afterwards the provider is asked again */
    const struct account *account; /* NULL if the provider has refused the token */
};

/* Returns false if there is no entry of this generation. The account lives in the arena. */
bool token_cache_get(const char digest[FINGERPRINT_SIZE], uint64_t generation, struct cached_token *out,
                     struct arena *arena);
void token_cache_put(const char digest[FINGERPRINT_SIZE], const struct cached_token *token);

#endif
