/* Raises a volume's size limit for a moment, because a guest can fill its volume, and covey's own files are in there
 * too: the plan of an ID shift, the description, templates and marks. Changing an owner needs free quota as well.
 * A record in the state directory lets the next daemon restore the limit. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_STORAGE_LIMIT_MARGIN_H
#define COVEY_SERVER_AGENT_STORAGE_LIMIT_MARGIN_H

#include "server/agent/storage/drivers/drivers.h"
#include "server/agent/storage/drivers/path_lock.h"

enum margin_use {
    MARGIN_STOPPED, /* no guest can write to the volume */
    MARGIN_IN_USE,  /* a guest may take a part of the margin, which is therefore small and bounded */
};

struct limit_margin { /* private; zero at first */
    const struct host *host;
    const char *volume;
    char *lock_name; /* NULL unless the lock is held */
    struct path_lock lock;
};

/* `bytes` is the size of what the caller writes, if it knows. Without a limit, or if that cannot be raised, this does
 * nothing, and the caller's write reports any lack of space. `volume` must stay valid until limit_margin__end(). */
void limit_margin__begin(struct limit_margin *margin, const struct host *host, const char *volume, enum margin_use use,
                         int64_t bytes);
/* Instead, for a change of the limit: only waits until the volume has no margin, and keeps it from getting one. */
void limit_margin__exclude(struct limit_margin *margin, const char *volume);
void limit_margin__end(struct limit_margin *margin);

/* Restores the limits that a former daemon has left raised in the pool with this directory. */
void limit_margin__recover(const struct host *host, const char *pool);

#endif
