/* The steps that keep a virtual machine from rebooting: live moves and stateful stops. If one fails, the outcome says
 * so, and the machine is treated like a container. Thread: the one that holds the instance; blocks. */
#ifndef COVEY_SERVER_EVACUATION_MACHINES_H
#define COVEY_SERVER_EVACUATION_MACHINES_H

#include "steps.h"

/* Whether the instance is a virtual machine, and neither the request nor its keys ask for a cold move. */
bool transfer_prefers_live(const struct transfer *transfer, const struct instance *instance);
/* Sets the outcome as a move to this member would. */
void held_predict_live(struct transfer *transfer, struct held *held, uint64_t target);
/* Sets the outcome of a relocation that may have tried a live move. */
void held_explain_live(struct transfer *transfer, struct held *held, const struct relocation_state *state);
/* Saves a virtual machine's state if it can, and otherwise shuts the instance down. */
int held_stop_with_state(struct transfer *transfer, struct held *held, struct error *err);

#endif
