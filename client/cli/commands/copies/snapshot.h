/* Snapshots of instances, for the commands that accept "instance/snapshot" in place of an instance. */
#ifndef COVEY_CLI_COMMANDS_COPIES_SNAPSHOT_H
#define COVEY_CLI_COMMANDS_COPIES_SNAPSHOT_H

#include "client/cli/core/cli.h"

/* Deletes the snapshot if `name` refers to one, and sets *is_one accordingly. */
int cli_delete_snapshot(struct cli *cli, struct covey_client *client, char *name, bool *is_one, struct error *err);
/* The caller owns *snapshot, which is NULL on error. */
int cli_get_snapshot(struct cli *cli, struct covey_client *client, const char *name, json_t **snapshot, char **etag,
                     struct error *err);
int cli_show_snapshot(struct cli *cli, struct covey_client *client, const char *name, struct error *err);
int cli_edit_snapshot(struct cli *cli, struct covey_client *client, const char *name, struct error *err);
int cli_rename_snapshot(struct cli *cli, struct covey_client *client, const char *name, const char *new_name,
                        struct error *err);
/* Prints the snapshot section of `info`, if the instance has snapshots. */
void cli_print_snapshots(const json_t *snapshots);

#endif
