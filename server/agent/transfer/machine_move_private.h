/* Shared by the machine_move*.c files. The record of a move (server/agent/runtime/unsettled_move.h) has
 *
 *   move      the attempt's ID
 *   role      "source", "target", or "both" in a move between pools
 *   paused    a user has paused the machine
 *   volume, directory    with "both": the ID and the path of the new root volume */
#ifndef COVEY_SERVER_AGENT_TRANSFER_MACHINE_MOVE_PRIVATE_H
#define COVEY_SERVER_AGENT_TRANSFER_MACHINE_MOVE_PRIVATE_H

#include "machine_move.h"
#include "server/agent/devices/devices.h"
#include "server/agent/runtime/live_move.h"

#define MOVE_SOURCE "source"
#define MOVE_TARGET "target"
#define MOVE_BOTH "both"

/* Work for a move on this member. The decision cancels it, and waits for its end. */
struct move_work {
    struct move_work *next;
    struct part_owner machine;
    const char *move;
};
/* Fails if the move has been decided, or the machine has other work. After a success, call machine_move__end(). */
int machine_move__begin(struct move_work *work, struct host *host, const InstanceSpec *spec, const char *move,
                        struct error *err);
void machine_move__end(struct move_work *work);
/* Fails if the move has been decided, or the daemon is stopping. */
int machine_move__check_wanted(const struct move_work *work, struct error *err);

/* The operations of the runtime of virtual machines. */
const struct runtime_live_move *machine_move__runtime(const struct host *host);
/* Whether the machine's process has exited. */
bool machine_move__has_exited(const struct part_owner *machine);
/* Returns the disks of the root volume as they are in the new one at `directory`. The caller releases the array. */
json_t *machine_move__list_new_root(const struct part_owner *machine, const char *directory);

/* On the source: ends all copying, lets the machine continue, and removes the record. */
int machine_move__resume_source(const struct part_owner *machine, const json_t *record, bool has_sent_state,
                                struct error *err);

#endif
