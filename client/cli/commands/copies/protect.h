/* `covey protect` and `covey unprotect`. */
#ifndef COVEY_CLI_COMMANDS_COPIES_PROTECT_H
#define COVEY_CLI_COMMANDS_COPIES_PROTECT_H

#include "client/cli/commands/commands.h"

command_function run_protect, run_unprotect; /* protect.c */

/* Prints the protection section of `info`, unless the server is too old for it. */
void cli_show_protection(struct cli *cli, struct covey_client *client, const char *instance);
/* Reads all arguments as instances of one remote. The caller releases *names, an array. */
int cli_instance_names(struct cli *cli, struct covey_client **client, json_t **names, struct error *err);

#endif
