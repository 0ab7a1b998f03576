/* The commands for single backups in the server's backup targets. */
#include "client/cli/commands/backup.h"
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"

int run_backup_export(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = backup_request(cli, BACKUP_OR_NEWEST, &client, err);
    return request != NULL
               ? backup_download(cli, client, "BackupTargets/ExportStoredBackup", request, cli->argv[2], err)
               : (int)err->code;
}

int run_backup_delete(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = backup_request(cli, BACKUP_EXACT, &client, err);
    return request != NULL ? client_call(client, "BackupTargets/DeleteStoredBackup", request, NULL, err)
                           : (int)err->code;
}
