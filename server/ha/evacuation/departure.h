/* How one instance leaves its member, in an evacuation or a failover. Thread: the one that holds the instance;
 * blocks. */
#ifndef COVEY_SERVER_EVACUATION_DEPARTURE_H
#define COVEY_SERVER_EVACUATION_DEPARTURE_H

#include "parallel.h"

/* An evacuation's step: moves the instance away, or stops it in place. */
transfer_step departure_run;
/* Starts the instances that an earlier run of the operation has moved. On the operation's worker. */
int departure_start_moved(struct transfer *transfer, struct error *err);
/* Moves the instance to a member that placement chooses, except those in `failed`, and starts it if it ran. If that
 * member dies or is evacuated meanwhile, another one is tried. */
enum relocation_result departure_move(struct transfer *transfer, struct held *held, const uint64_t *failed,
                                      size_t failed_count, struct error *err);

/* ---- decisions that a plan shares; they note in the outcomes why an instance stays ---- */

int held_way(struct transfer *transfer, struct held *held, enum evacuation_way *way, struct error *err);
/* query.member is 0 if there is no target. */
int held_find_target(struct transfer *transfer, struct target_choice *choice, struct error *err);
/* After held_find_target(): whether the instance would move but for what the other hosts lack. The evacuation then
 * fails for it and leaves it running, as after a move that has failed. */
bool held_blocks_evacuation(const struct transfer *transfer, struct held *held, const struct placement_query *query);
/* Whether it runs, or ran before an earlier run of the operation stopped it. */
bool held_ran(const struct transfer *transfer, struct held *held);
/* Whether it is started on the member that it has left for. */
bool held_starts(const struct held *held, bool ran);

/* For a running instance that does not move: whether somebody has asked for its stop, or it serves nobody. */
bool held_may_be_left_stopped(const struct transfer *transfer, const struct held *held, enum evacuation_way way);
/* The error for `count` instances for which that does not hold. */
int departure_refuse_stop(const Outcome *first, size_t count, struct error *err);

#endif
