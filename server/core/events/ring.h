/* The cluster's recent events in order, and the position that this member's watchers have reached. This module has no
 * I/O and no lock (events.c has both), so tests can run whole clusters of rings.
 *
 * Event numbers increase across the cluster. The log numbers the event of a stored change: bit 62, the revision (38
 * bits), and the position within the revision. Every replica of the database keeps the event when it applies the
 * change, whoever leads. The leader numbers a transient event, after the preceding change. */
#ifndef COVEY_SERVER_EVENTS_RING_H
#define COVEY_SERVER_EVENTS_RING_H

#include "proto/core/core.h"

enum {
    EVENTS_KEPT_MAX = 4096,
    EVENTS_KEPT_BYTES_MAX = 32 << 20,
    EVENT_PLACE_BITS = 24, /* the upper half of the positions is for transient events */
    EVENT_STORED_MAX = (1 << (EVENT_PLACE_BITS - 1)) - 1,
    EVENTS_OWED_MAX = 32,
};

struct event_range { /* events that the leader announced: after `after`, up to `until` */
    uint64_t after, until;
    uint64_t logged; /* how many of them are in the log */
};

struct kept_event {
    uint64_t number;
    uint8_t *data; /* a packed Event; its own number field is ignored */
    size_t len;
};

struct event_ring {
    struct kept_event kept[EVENTS_KEPT_MAX]; /* sorted; those above `last` are applied but not yet emitted */
    size_t first, count, bytes;
    bool placed;      /* the watchers have a position, so `last` is valid */
    uint64_t last;    /* the last event emitted */
    uint64_t dropped; /* events up to this number may be missing from the ring */
    uint64_t hole;    /* a snapshot replaced changes up to here; only the leader has their events */
    uint64_t base;    /* on the leader: transient events are numbered above this */
    bool leads;
    /* On a follower: ranges that the leader has announced but this member has not emitted, because it has not applied
     * all their changes yet. Oldest first. */
    struct event_range owed[EVENTS_OWED_MAX];
    size_t owed_count;
};

uint64_t event_number(uint64_t revision, uint32_t place);
/* Returns whether the event is in the log, so that every replica receives it. */
bool event_is_logged(uint64_t number);
struct kept_event *ring_at(struct event_ring *ring, size_t i);
/* Index of the first kept event above `number`. */
size_t ring_above(struct event_ring *ring, uint64_t number);
/* Stores a copy. Returns false if the ring already has the event or the event is too old. */
bool ring_keep(struct event_ring *ring, uint64_t number, const void *data, size_t len);
void ring_snapshot(struct event_ring *ring, uint64_t revision);
/* Returns the number for a new transient event, which the caller stores and emits at once. Leader only. */
uint64_t ring_next(const struct event_ring *ring);
/* Makes this member the leader; everything before `base` has been applied. Returns false if events that its watchers
 * need are missing: the caller must then close the watchers, and the position moves to the present. */
bool ring_lead(struct event_ring *ring, uint64_t base);
/* Finds where a follower continues that has received everything up to `last` (0 if it has no position yet). Returns
 * false if some of the following events are no longer in the ring. */
bool ring_follow(const struct event_ring *ring, uint64_t last, uint64_t *from);
/* Sets the position that the leader assigned to a follower without one. */
void ring_begin(struct event_ring *ring, uint64_t number);
/* Records that the leader announced this range and sent `brought` of its logged events along. Returns true if the range
 * is complete and follows the last emitted event, so the caller emits it at once. Otherwise the caller stores each
 * event until ring_allowed() reaches it. */
bool ring_owe(struct event_ring *ring, const struct event_range *range, size_t brought);
/* Returns the number up to which stored events can be emitted without a gap. */
uint64_t ring_allowed(struct event_ring *ring);
/* Discards everything, because a different history follows. */
void ring_reset(struct event_ring *ring);

#endif
