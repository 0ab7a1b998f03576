/* What the commands for backup files, backup targets and restores share. */
#ifndef COVEY_CLI_COMMANDS_BACKUP_H
#define COVEY_CLI_COMMANDS_BACKUP_H

#include "client/cli/core/cli.h"

/* Writes the file that `method` streams; "-" means standard output. An incomplete file is deleted. Consumes the
 * request. */
int backup_download(struct cli *cli, struct covey_client *client, const char *method, json_t *request, const char *path,
                    struct error *err);

#endif
