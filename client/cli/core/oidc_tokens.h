/* The OIDC tokens of remotes, in oidctokens/NAME.json of the configuration directory. A token is renewed shortly before
 * it expires, or when the server refuses it. If the provider does not renew it, the user logs in again. */
#ifndef COVEY_CLI_CORE_OIDC_TOKENS_H
#define COVEY_CLI_CORE_OIDC_TOKENS_H

#include "client/cli/core/cli.h"

struct oidc_remote {
    const char *name, *address;
    const char *fingerprint; /* of the server's certificate */
};

/* Returns a source of the remote's tokens, for any thread. The caller calls its `release`, or passes it on. */
struct covey_token_source oidc_tokens_open(const struct oidc_remote *remote);
/* Prepares a connection that uses those tokens instead of a certificate. */
struct covey_client *oidc_tokens_connect(const struct oidc_remote *remote);
/* Logs in with the provider that the server names, and replaces the stored tokens. */
int oidc_tokens_log_in(const struct oidc_remote *remote, struct error *err);
/* Renames the stored tokens, or deletes them if `new_name` is NULL. A remote need not have any. */
int oidc_tokens_move(const char *name, const char *new_name, struct error *err);

#endif
