/* Asks the server's catalog which backups to use. The caller releases all results. */
#ifndef COVEY_CLI_COMMANDS_COPIES_BACKUP_CHOICE_H
#define COVEY_CLI_COMMANDS_COPIES_BACKUP_CHOICE_H

#include "client/cli/core/cli.h"

/* Returns an array of StoredBackup. */
int backup_fetch_list(struct covey_client *client, const char *target, json_t **backups, struct error *err);
/* Returns the project that holds this project's volumes. One that no longer exists counts as having its own. */
const char *backup_project_of_volumes(struct covey_client *client, const char *project);

/* Returns the target that has a StoredBackup. A list of one target's backups may leave it out. */
const char *backup_target_of(const json_t *backup, const char *requested);

/* `source` is an instance or POOL/VOLUME. Returns a ChosenBackup. */
int backup_choose(struct covey_client *client, const char *target, const char *project, const char *source,
                  json_t **chosen, struct error *err);
/* `request` is a ChooseClusterBackupsRequest. Returns a ChosenClusterBackups, and the configuration that it names. */
int backup_choose_cluster(struct cli *cli, struct covey_client *client, json_t *request, json_t **chosen,
                          json_t **configuration, struct error *err);

#endif
