/* Shared by the machine_move*.c files. The record of a move (server/agent/runtime/unsettled_move.h) has
 *
 *   move      the attempt's ID
 *   role      "source", "target", or "both" in a move between pools
 *   paused    a user has paused the machine
 *   volume, directory    with "both": the ID and the path of the new root volume */
#ifndef COVEY_SERVER_AGENT_TRANSFER_MACHINE_MOVE_PRIVATE_H
#define COVEY_SERVER_AGENT_TRANSFER_MACHINE_MOVE_PRIVATE_H

#include "machine_move.h"
#include "server/agent/qemu/hardware_parts.h"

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

/* On the source: ends all copying, lets the machine continue, and removes the record. */
int machine_move__resume_source(const struct part_owner *machine, const json_t *record, struct error *err);

#endif
