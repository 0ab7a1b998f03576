/* The scheduled updates that are due together. The instances of a member share one check for changes (idle.h), and
 * the unchanged ones share one write, without an operation. The others go to the queue. On the leader. */
#ifndef COVEY_SERVER_REPLICAS_IDLE_ROUND_H
#define COVEY_SERVER_REPLICAS_IDLE_ROUND_H

#include "server/services/instances/instance.h"

struct idle_round;

void idle_round_register(void); /* at startup */
/* *round begins as NULL. Copies what it needs. */
void idle_round_add(struct idle_round **round, const struct instance *instance, int64_t minute);
/* Takes the round, which may be NULL, and does not block. */
void idle_round_start(struct idle_round *round);

#endif
