/* Pauses an instance and all other writers of its volumes while the backups of a set read them in place. That is the
 * only way to one instant if the pools have no space for temporary copies. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_BACKUP_PAUSE_H
#define COVEY_SERVER_AGENT_TRANSFER_BACKUP_PAUSE_H

#include "server/agent/system/specs.h"

struct backup_pause {
    struct host *host;
    const Covey__Internal__V1__MakeBackupRequest *request; /* with `others` */
    int (*use)(void *ud, struct error *err);
    void *ud;

    /* The result. */
    bool was_needed;         /* otherwise no volume is in use, and `use` was not called */
    const char *consistency; /* see server/model/backups/consistency.h */
};

int backup_pause_run(struct backup_pause *pause, struct error *err);

#endif
