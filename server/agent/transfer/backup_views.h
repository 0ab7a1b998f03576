/* The volumes of a backup as directories that do not change while any format reads them. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_BACKUP_VIEWS_H
#define COVEY_SERVER_AGENT_TRANSFER_BACKUP_VIEWS_H

#include "stable_read.h"

/* paths[i] is the directory of request->volumes[i]. The paths are valid during the call, and only for reading. */
typedef int backup_views_fn(void *ud, const char *const *paths, struct error *err);

/* Calls `use` while all volumes are held, as stable_read__for_backup() does it. *last describes the last volume;
 * the caller sets only its `is_paused`. */
int backup_views_hold(struct host *host, const Covey__Internal__V1__MakeBackupRequest *request, backup_views_fn *use,
                      void *ud, struct backup_read *last, struct error *err);
/* The additional stack that the calling thread needs, because that call nests once for each volume. */
size_t backup_views_stack_bytes(const Covey__Internal__V1__MakeBackupRequest *request);

#endif
