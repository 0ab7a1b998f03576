/* Pauses an instance and all other writers of its volumes while they are read in place, for backups or for another
 * server. That is the only way to one instant without temporary copies. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_BACKUP_PAUSE_H
#define COVEY_SERVER_AGENT_TRANSFER_BACKUP_PAUSE_H

#include "server/agent/system/specs.h"

struct backup_pause {
    struct host *host;
    const VolumeSpec **volumes; /* the root, and then custom volumes; NULL entries are refused */
    size_t count;
    int (*use)(void *ud, struct error *err);
    void *ud;

    /* The result. */
    bool was_needed;         /* otherwise no volume is in use, and `use` was not called */
    const char *consistency; /* see server/model/backups/consistency.h */
};

int backup_pause_run(struct backup_pause *pause, struct error *err);

#endif
