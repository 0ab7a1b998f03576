/* The flags that belong to --refresh, in the commands that copy instances and volumes. */
#ifndef COVEY_CLIENT_CLI_CORE_REFRESH_FLAGS_H
#define COVEY_CLIENT_CLI_CORE_REFRESH_FLAGS_H

#include "call.h"

/* Adds --replace, if it is given, to the source of a request for a copy. */
void cli_add_replace(const struct cli *cli, json_t *source);
/* Refuses them without --refresh. */
int cli_check_refresh(const struct cli *cli, struct error *err);

#endif
