/* Changes the owner and permissions of an existing file, which a write would keep. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_FILE_ATTRIBUTES_H
#define COVEY_CLI_COMMANDS_INSTANCES_FILE_ATTRIBUTES_H

#include "client/cli/commands/instances/file_place.h"

/* Applies those of "uid", "gid" and "mode" that `attributes` has. Does nothing unless the path leads to a regular
 * file. */
int file_attributes_change(const struct cli *cli, const struct file_place *place, const char *path,
                           const json_t *attributes, struct error *err);

#endif
