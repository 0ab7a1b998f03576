/* The steps that keep a virtual machine from rebooting: live moves and stateful stops. A machine that cannot move live
 * is restarted, unless "live-migrate" was asked for. Thread: the one that holds the instance; blocks. */
#ifndef COVEY_SERVER_EVACUATION_MACHINES_H
#define COVEY_SERVER_EVACUATION_MACHINES_H

#include "steps.h"

/* Whether the instance is a virtual machine, and neither the request nor its keys ask for a cold move. */
bool transfer_prefers_live(const struct transfer *transfer, const struct instance *instance);
/* Whether it is a running machine for which the request or its key asks for a live move. */
bool held_must_move_live(const struct transfer *transfer, struct held *held);
/* Sets the outcome as a move to this member would. Returns false if that move would fail. */
bool held_predict_move(struct transfer *transfer, struct held *held, uint64_t target);
/* Sets the outcome of a relocation that may have tried a live move. */
void held_explain_live(struct transfer *transfer, struct held *held, const struct relocation_state *state);
/* Saves a virtual machine's state, or fails with the machine running. Shuts a container down. */
int held_stop_with_state(struct held *held, struct error *err);

#endif
