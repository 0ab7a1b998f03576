/* Parses the variables of --env and --env-file into an object of strings. Errors quote nothing, because any part may
 * be a secret. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_VARIABLES_H
#define COVEY_CLI_COMMANDS_INSTANCES_VARIABLES_H

#include "client/cli/core/cli.h"

/* Adds NAME=VALUE. A name without a value takes this process's, if it has one. */
int variables_add(json_t *variables, const char *text, struct error *err);
/* Adds the variables of a file, whose format is described in docs/guide/applications.md. */
int variables_read(json_t *variables, const char *path, struct error *err);

#endif
