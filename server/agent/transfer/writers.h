/* Pauses all instances that write to custom file system volumes while those are read file by file, and finds out
 * whether a write may have happened nevertheless. The start of an instance never waits for a copy. Any thread; blocks.
 *
 * Two copies may need the same instances, so each marks them as busy in the order of their keys. The functions are in
 * the order of their calls. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_WRITERS_H
#define COVEY_SERVER_AGENT_TRANSFER_WRITERS_H

#include "server/agent/storage/volume_access.h"

struct writers {
    struct host *host;
    const char *own; /* optional: the key of an instance that the caller marks as busy and pauses itself */

    /* Private. */
    struct watched_volume *volumes;
    struct held_writer *held;
    bool may_write; /* an instance that is not paused could write after the read had begun */
};

/* Whether this is a custom file system volume, and no snapshot. */
bool writers__apply_to(const VolumeSpec *volume);
/* Whether a running instance on this member can write to such a volume. */
bool writers__exist(struct host *host, const struct opened_volume *volume);

/* Adds a volume, which must stay open until writers__end(). Ignores those of other kinds. */
int writers__watch(struct writers *writers, const struct opened_volume *volume, struct error *err);
/* Marks the writers whose keys precede `own` as busy. Call it before marking that instance. */
void writers__hold_preceding(struct writers *writers);
/* Marks the other writers as busy, which can take a while. */
void writers__hold(struct writers *writers);
/* The read begins. Pauses the writers that are marked as busy. */
void writers__pause(struct writers *writers);
/* The read has ended. Resumes and releases the writers, and returns its consistency (server/model/consistency.h). */
const char *writers__resume(struct writers *writers);
/* Includes writers__resume(). */
void writers__end(struct writers *writers);

/* The error for an inconsistent read whose result cannot be marked as such. */
int writers__refuse(struct error *err);

#endif
