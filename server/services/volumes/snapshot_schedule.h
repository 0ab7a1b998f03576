/* Snapshots that snapshots.schedule asks for: taken by the leader in the minute that they are due, or, when nobody led
 * then or the sweep was busy, a little later. On the sweep's thread. */
#ifndef COVEY_SERVER_VOLUMES_SNAPSHOT_SCHEDULE_H
#define COVEY_SERVER_VOLUMES_SNAPSHOT_SCHEDULE_H

#include "proto/rpc/rpc.h"

struct snapshot_minutes { /* unix minutes */
    int64_t from, to;
};

/* Objects of one kind that were busy when they were due, for as long as this member leads: they are asked for again. */
struct snapshot_waits {
    struct snapshot_wait {
        int64_t object, minute;
    } * items;
    size_t count, capacity;
};
/* After the answer for an object that was due in this minute: who is busy goes to the list for the next round. */
void snapshot_answered(struct snapshot_waits *next, int64_t object, int64_t minute, int status);
void snapshot_round_ended(struct snapshot_waits *waits,
                          const struct snapshot_waits *next);                     /* takes the items of `next` */
int64_t snapshot_waits_since(const struct snapshot_waits *waits, int64_t object); /* the minute; 0 = it does not wait */

/* Those since the last call; false: none. *last: 0 at first. */
bool snapshot_minutes_next(int64_t *last, struct snapshot_minutes *out);
/* The last of them that asks for a snapshot of the object; 0 = none. What was due before the object was there is not
 * its. */
int64_t snapshot_due(const struct snapshot_minutes *minutes, const char *schedule, int64_t object, int64_t created_ns);

struct snapshot_occasion {
    const char *service, *method;
    const ProtobufCMessage *request;
    const char *occasion; /* "KIND ID WHEN": the request's id is made of it, so that nobody takes it again */
    int64_t wait_ms;      /* at most so long, until the snapshot is there; 0 = it is left to itself */
};
/* Asks for it like anybody. */
int snapshot_ask(const struct snapshot_occasion *occasion, struct arena *arena, struct error *err);

#endif
