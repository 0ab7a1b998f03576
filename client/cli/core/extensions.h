/* An older server ignores the fields that it does not know, so a flag that sets one first checks the API extension. */
#ifndef COVEY_CLIENT_CLI_CORE_EXTENSIONS_H
#define COVEY_CLIENT_CLI_CORE_EXTENSIONS_H

#include "call.h"

/* `server` is the response of GetServer. */
bool cli_has_extension(const json_t *server, const char *name);
/* Fails with UNIMPLEMENTED and the text `refusal` unless the server has the extension. */
int cli_require_extension(struct cli *cli, struct covey_client *client, const char *name, const char *refusal,
                          struct error *err);
/* Adds --replace, if it is given, to the source of a request for a copy. */
void cli_add_replace(const struct cli *cli, json_t *source);
/* Checks the options that belong to --refresh, for the server that receives a copy. */
int cli_check_refresh(struct cli *cli, struct covey_client *client, struct error *err);

#endif
