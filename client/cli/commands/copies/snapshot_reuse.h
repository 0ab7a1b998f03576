/* --reuse, for the snapshots of instances and of custom volumes. */
#ifndef COVEY_CLI_COMMANDS_COPIES_SNAPSHOT_REUSE_H
#define COVEY_CLI_COMMANDS_COPIES_SNAPSHOT_REUSE_H

#include "client/cli/core/cli.h"

struct snapshot_methods {
    const char *get, *create, *delete, *rename;
};

/* Creates the snapshot of `request`, and replaces one that has its name. The former snapshot is deleted only when the
 * new one exists. `owner` has the fields that name the instance or volume. Borrows both. */
int snapshot_create_reusing(struct cli *cli, struct covey_client *client, const struct snapshot_methods *methods,
                            json_t *owner, json_t *request, struct error *err);

#endif
