/* Requests for facts that only one member's host knows, such as the usage of a volume. */
#ifndef COVEY_CLIENT_CLI_CORE_HOST_CALL_H
#define COVEY_CLIENT_CLI_CORE_HOST_CALL_H

#include "call.h"

/* Whether the call has failed because a member did not answer, although the cluster did. */
bool host_is_silent(const struct error *failure);
/* Like cli_call(), but succeeds with a NULL response if the member does not answer. The caller then shows the facts as
 * unknown. */
int cli_call_host(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **response,
                  struct error *err);

#endif
