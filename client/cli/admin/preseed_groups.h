/* The section `cluster_groups` of a preseed. `groups` is that section, or NULL. */
#ifndef COVEY_CLI_ADMIN_PRESEED_GROUPS_H
#define COVEY_CLI_ADMIN_PRESEED_GROUPS_H

#include "client/cli/core/cli.h"

/* Validates names and keys without a server. */
int preseed_groups_check(const json_t *groups, struct error *err);
/* Creates the groups, or adds to the members and keys of existing ones. Warns of members that the cluster lacks, and
 * changes nothing on a standalone server. */
int preseed_groups_apply(struct covey_client *client, const json_t *groups, struct error *err);

#endif
