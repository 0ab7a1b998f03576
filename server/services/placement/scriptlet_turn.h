/*
 * Orders concurrent placement decisions whose scriptlet counts or lists instances. A scriptlet runs outside the
 * transaction that stores its decision, so without this order all requests of a burst would see the same counts and
 * choose the same member.
 *
 * A request takes the turn before its scriptlet runs and releases it after its write. The turn only improves
 * placement and never makes a request fail: a slow holder loses it, and a request that has waited too long runs
 * without it.
 */
#ifndef COVEY_SERVER_PLACEMENT_SCRIPTLET_TURN_H
#define COVEY_SERVER_PLACEMENT_SCRIPTLET_TURN_H

#include <stdint.h>

enum {
    TURN_HOLD_MS = 2000,      /* far more than a usual scriptlet and one commit need */
    TURN_WAIT_MS = 20 * 1000, /* below the time limits of clients */
};

/* Blocks for at most TURN_WAIT_MS. Returns a ticket for scriptlet_turn_release(), or 0 if the wait timed out. */
uint64_t scriptlet_turn_take(void);

/* Does nothing for 0, or for a ticket whose turn has expired and passed to another request. */
void scriptlet_turn_release(uint64_t ticket);

#endif
