/* What the commands about cluster members share. */
#ifndef COVEY_CLI_COMMANDS_CLUSTER_H
#define COVEY_CLI_COMMANDS_CLUSTER_H

#include "client/cli/core/cli.h"

/* Gets the member that the first argument names. `etag` may be NULL. */
int cluster_member_get(struct cli *cli, struct covey_client **client, json_t **member, char **etag, struct error *err);
/* Fails with LXD's error text if the server is not clustered. */
int cluster_needed(struct cli *cli, struct covey_client *client, struct error *err);

#endif
