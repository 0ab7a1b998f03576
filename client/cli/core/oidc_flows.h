/* Requests to an OpenID Connect provider: the device authorization flow, and the renewal of tokens. They block. */
#ifndef COVEY_CLI_CORE_OIDC_FLOWS_H
#define COVEY_CLI_CORE_OIDC_FLOWS_H

#include "client/cli/core/cli.h"

/* `provider` is the server's covey.v1.OidcProvider. *grant is the provider's token response, which has an access_token;
 * the caller releases it. UNAVAILABLE means that the provider is down, and PERMISSION_DENIED that it has refused. */

/* Prints a URL and a code on `prompt`, and waits until the user has confirmed them in a browser. */
int oidc_flow_device(const json_t *provider, FILE *prompt, json_t **grant, struct error *err);
int oidc_flow_refresh(const json_t *provider, const char *refresh_token, json_t **grant, struct error *err);

/* A duration in a response. Some providers send numbers as strings. Returns 0 if there is none. */
int64_t oidc_seconds(const json_t *response, const char *name);

#endif
