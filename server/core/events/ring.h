/* The last events of the cluster, in their order, and the place in it that this member's watchers have reached. No I/O, no
 * lock: events.c has both; tests run whole clusters of rings.
 *
 * Numbers grow through the whole cluster. An event of a stored change is numbered by the log: bit 62, revision (38 bits),
 * place within it. Every member with a copy of the database keeps it when it applies the change, whoever leads. What is only
 * memory gets its number from the leader, behind the change before it. Members below that know no log numbers get
 * term << 40 | sequence, which is always smaller, until all of them know better. */
#ifndef COVEY_SERVER_EVENTS_RING_H
#define COVEY_SERVER_EVENTS_RING_H

#include "proto/core/core.h"

enum {
    EVENTS_KEPT_MAX = 4096,
    EVENTS_KEPT_BYTES_MAX = 32 << 20,
    EVENT_PLACE_BITS = 24, /* the upper half of the places is for memory */
    EVENT_STORED_MAX = (1 << (EVENT_PLACE_BITS - 1)) - 1,
    EVENT_TERM_BITS = 40,
    EVENTS_OWED_MAX = 32,
};

struct event_range { /* what the leader has told: events after `after`, up to `until` */
    uint64_t after, until;
    uint64_t logged; /* so many of them are of the log */
};

struct kept_event {
    uint64_t number;
    uint8_t *data; /* a packed Event, whatever number it says */
    size_t len;
};

struct event_ring {
    struct kept_event kept[EVENTS_KEPT_MAX]; /* sorted; those above `last` are applied and not told yet */
    size_t first, count, bytes;
    bool placed;      /* watchers have a place in the order: `last` means something */
    uint64_t last;    /* told last */
    uint64_t dropped; /* up to here some are not kept any more, or never were */
    uint64_t hole;    /* up to here a snapshot replaced changes whose events only the leader can tell */
    uint64_t base;    /* leads: numbers of memory lie above */
    bool leads;
    /* Follows: what the leader has told and this member has not, because it has not applied all changes; in the order of
     * telling. */
    struct event_range owed[EVENTS_OWED_MAX];
    size_t owed_count;
};

uint64_t event_number(uint64_t revision, uint32_t place);
/* Whether every copy of the log brings it. */
bool event_is_logged(uint64_t number);
struct kept_event *ring_at(struct event_ring *ring, size_t i);
/* Index of the first kept event above `number`. */
size_t ring_above(struct event_ring *ring, uint64_t number);
/* Keeps a copy. False when it is kept already or too old. */
bool ring_keep(struct event_ring *ring, uint64_t number, const void *data, size_t len);
void ring_snapshot(struct event_ring *ring, uint64_t revision);
/* The number of a new event that is only memory; the caller keeps and tells it at once. Leaders only. */
uint64_t ring_next(const struct event_ring *ring);
/* It leads from now on, everything before `base` is applied. False: events that its watchers need are not known here; they
 * must be ended, and the place is the present. */
bool ring_lead(struct event_ring *ring, uint64_t base);
/* Where a follower goes on that has been told everything up to `last` (0: it has no place yet). False: some are gone. */
bool ring_follow(const struct event_ring *ring, uint64_t last, uint64_t *from);
/* The place that the leader gave to a follower without one. */
void ring_begin(struct event_ring *ring, uint64_t number);
/* The leader has told of these events and has `brought` so many of the logged ones. True: they are all there and follow what
 * was told here, so they are told right away. False: each is kept until ring_allowed() reaches it. */
bool ring_owe(struct event_ring *ring, const struct event_range *range, size_t brought);
/* Kept events up to this number may be told: nothing is missing before it. */
uint64_t ring_allowed(struct event_ring *ring);
/* Forgets all: another history follows. */
void ring_reset(struct event_ring *ring);

#endif
