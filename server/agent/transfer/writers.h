/* Pauses all instances that write to custom file system volumes while those are read file by file, and finds out
 * whether a write may have happened nevertheless. The start or stop of such an instance never waits for the copy. Any
 * thread; blocks.
 *
 * Two copies may need the same instances, so each waits for them only in the order of their keys. The functions are in
 * the order of their calls. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_WRITERS_H
#define COVEY_SERVER_AGENT_TRANSFER_WRITERS_H

#include "server/agent/storage/volume_access.h"

struct quiesce;
struct rpc_call;

struct writers {
    struct host *host;
    struct rpc_call *call; /* optional: its end cancels the waits */

    /* Private. */
    char *own; /* the key of the instance that the caller pauses itself, or NULL */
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
/* Optional: quiesce__begin() for an instance that the caller pauses itself. First marks the writers that precede it as
 * busy. Waits for other copies, which can take a while. */
int writers__hold_own(struct writers *writers, const InstanceSpec *spec, struct quiesce *out, struct error *err);
/* Marks the other writers as busy. A busy one that precedes the caller's instance is not awaited, and stays free. Fails
 * only if the call has ended. */
int writers__hold(struct writers *writers, struct error *err);
/* The read begins. Pauses the writers that are marked as busy. */
void writers__pause(struct writers *writers);
/* The read has ended. Resumes and releases the writers, and returns its consistency (model/backups/consistency.h). */
const char *writers__resume(struct writers *writers);
/* Includes writers__resume(). */
void writers__end(struct writers *writers);

/* Refuses a volume with a writer that this member cannot pause, before a copy that would be inconsistent. */
int writers__check_local(const VolumeSpec *volume, struct error *err);
/* The error for an inconsistent read whose result cannot be marked as such. */
int writers__refuse(struct error *err);

#endif
