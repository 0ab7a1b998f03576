/* The steps that keep a virtual machine from rebooting: live moves and stateful stops. If one fails, the outcome says
 * so, and the caller continues as for a container. Thread: the one that holds the instance; blocks. */
#ifndef COVEY_SERVER_EVACUATION_MACHINES_H
#define COVEY_SERVER_EVACUATION_MACHINES_H

#include "steps.h"

/* Whether the instance is a virtual machine, and neither the request nor its keys ask for a cold move. */
bool transfer_prefers_live(const struct transfer *transfer, const struct instance *instance);
/* Sets the outcome as a move to this member would. */
void held_predict_live(struct transfer *transfer, struct held *held, uint64_t target);
/* Tries a live move if the instance prefers one, and loads the instance again. After a success without *moved, a cold
 * move is due. */
int held_move_live(struct transfer *transfer, struct held *held, uint64_t target, bool *moved, struct error *err);
/* Tries a stateful stop. After a success without *stopped, a shutdown is due. */
int held_stop_with_state(struct transfer *transfer, struct held *held, bool *stopped, struct error *err);

#endif
