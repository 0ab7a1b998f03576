/* The scheduled updates that are due together. The instances of a member share one check for changes (idle.h), and
 * the unchanged ones share one write, without an operation. The others go to the queue. Between two minutes, an
 * unchanged instance with a pace (pace.h) needs no write either. On the leader. */
#ifndef COVEY_SERVER_REPLICAS_IDLE_ROUND_H
#define COVEY_SERVER_REPLICAS_IDLE_ROUND_H

#include <stdint.h>

struct idle_round;

/* The check of an idle instance reads the times of all its files. Active instances do not wait for that. */
enum round_kind { ROUND_MINUTE, ROUND_PACED_IDLE, ROUND_PACED_ACTIVE };

struct idle_due {
    int64_t id, minute; /* as for replicas_queue_add() */
    const char *project, *name;
};

void idle_round_register(void); /* at startup */
/* *round begins as NULL. Copies what it needs. */
void idle_round_add(struct idle_round **round, uint64_t member, enum round_kind kind, struct idle_due due);
/* Takes the round, which may be NULL, and does not block. */
void idle_round_start(struct idle_round *round);

#endif
