/* The status of an instance changes without any write when its member goes offline or returns. This file emits
 * instance-updated for those changes, so that a copy kept by list and watch stays right. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_UNKNOWN_STATES_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_UNKNOWN_STATES_H

#include "proto/core/error.h"
#include <stdint.h>

/* Whether the member is online, and has reported its instances to this leader. Never blocks. */
bool member_states_are_known(uint64_t member);
/* Notes that a response has shown the member's instances as unknown. They then get their events even if the member
 * returns before the next sweep. Any thread. */
void unknown_states_note_shown(uint64_t member);
/* Emits the events that are owed. For the sweep; blocks, but calls no member. */
int unknown_states_announce(struct error *err);

#endif
