/* The option --volumes of `delete`: the instance's own volumes (server/services/volumes/own.h), except for those that a
 * profile attaches and so keeps in use. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_OWN_VOLUMES_H
#define COVEY_CLI_COMMANDS_INSTANCES_OWN_VOLUMES_H

#include "client/cli/core/cli.h"

/* Sets *out to a new list for the functions below. It is NULL after a failure. */
int own_volumes_find(struct cli *cli, struct covey_client *client, const json_t *instance, json_t **out,
                     struct error *err);
/* Tries all, and returns the first failure. The server refuses a volume that is in use. `volumes` may be NULL. */
int own_volumes_delete(struct cli *cli, struct covey_client *client, const json_t *volumes, struct error *err);

#endif
