/* Checks an archive without restoring it. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_BACKUP_CHECK_H
#define COVEY_SERVER_AGENT_TRANSFER_BACKUP_CHECK_H

#include "server/agent/system/specs.h"

/* Decompresses all of the upload `id`, and reads its index. DATA_LOSS if it is damaged. *has_checksum says whether its
 * compression would have shown every damage. */
int host_backup_check(struct host *host, const char *id, bool *has_checksum, struct error *err);

#endif
