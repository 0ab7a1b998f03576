/* Chooses the member that imports a file if the client has named none. A file cannot move once it has arrived, so this
 * happens before anything is known about its content. */
#ifndef COVEY_SERVER_BACKUPS_IMPORTER_H
#define COVEY_SERVER_BACKUPS_IMPORTER_H

#include "backups.h"

/* Returns 0 for this member, which keeps the import unless its project cannot use it. Asks the leader, and blocks. */
uint64_t backup_find_importer(struct rpc_call *call, const char *project, bool is_volume);

Internal_Backups_ChooseImporter choose_backup_importer;

#endif
