/* Bearer tokens (`authorization: Bearer TOKEN`). The member that receives a call verifies its token once, before the
 * access check, unless the caller is already trusted by its socket, certificate or login. */
#ifndef COVEY_RPC_BEARER_H
#define COVEY_RPC_BEARER_H

#include "account.h"

enum {
    BEARER_TOKEN_BYTES_MAX = 16 << 10, /* beyond: UNAUTHENTICATED */
    BEARER_WAITS_MAX = 128,            /* calls that wait for the provider; beyond: UNAVAILABLE */
};

struct bearer_verifier {
    /* Sets *account, in the arena, or leaves it NULL if tokens are not in use. A bad token is UNAUTHENTICATED with
     * CAUSE_TOKEN. Unless `may_wait` is set, it must not block, and returns RPC_LATER if it would have to. */
    int (*verify)(const char *token, bool may_wait, struct arena *arena, const struct account **account,
                  struct error *err);
    /* The headers that tell a client where to log in: name, value, name, value, …, NULL. Names have static storage.
     * Must not block. */
    const char *const *(*challenge)(struct arena *arena);
};
/* Call it before the servers start. `verifier` has static storage. */
void bearer_set_verifier(const struct bearer_verifier *verifier);
/* The verifier's challenge, or an empty list. */
const char *const *bearer_challenge(struct arena *arena);

/* The token in the value of an Authorization header, which may be "". NULL for no header or another scheme. */
const char *bearer_token(const char *header);

#endif
