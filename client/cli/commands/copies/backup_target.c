/* `covey backup export`. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/backup.h"
#include "client/cli/core/remote.h"

int run_backup_export(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = backup_request(cli, BACKUP_OR_NEWEST, &client, err);
    return request != NULL
               ? backup_download(cli, client, "BackupTargets/ExportStoredBackup", request, cli->argv[2], err)
               : (int)err->code;
}
