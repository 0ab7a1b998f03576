/* The ordered ring of recent events; see ring.h. */
#include "ring.h"

#include <stdlib.h>
#include <string.h>

static const uint64_t logged = UINT64_C(1) << 62;

uint64_t event_number(uint64_t revision, uint32_t place)
{
    covey_assert(place <= EVENT_STORED_MAX);
    return logged | revision << EVENT_PLACE_BITS | place;
}

bool event_is_logged(uint64_t number)
{
    return (number & logged) != 0 && (number & ((1 << EVENT_PLACE_BITS) - 1)) <= EVENT_STORED_MAX;
}

struct kept_event *ring_at(struct event_ring *ring, size_t i)
{
    return &ring->kept[(ring->first + i) % EVENTS_KEPT_MAX];
}

size_t ring_above(struct event_ring *ring, uint64_t number)
{
    size_t low = 0, high = ring->count;
    if (high > 0 && ring_at(ring, high - 1)->number <= number) {
        return high; /* the common case */
    }
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (ring_at(ring, middle)->number > number) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return low;
}

static void drop_oldest(struct event_ring *ring)
{
    struct kept_event *kept = ring_at(ring, 0);
    ring->dropped = kept->number > ring->dropped ? kept->number : ring->dropped;
    ring->bytes -= kept->len;
    free(kept->data);
    *kept = (struct kept_event){0};
    ring->first = (ring->first + 1) % EVENTS_KEPT_MAX;
    ring->count--;
}

bool ring_keep(struct event_ring *ring, uint64_t number, const void *data, size_t len)
{
    while (ring->count == EVENTS_KEPT_MAX || (ring->count > 0 && ring->bytes + len > EVENTS_KEPT_BYTES_MAX)) {
        drop_oldest(ring);
    }
    size_t at = ring_above(ring, number);
    if (number <= ring->dropped || (at > 0 && ring_at(ring, at - 1)->number == number)) {
        return false;
    }
    /* Only a few events move: those that a follower applied before the leader announced them. */
    for (size_t i = ring->count; i > at; i--) {
        *ring_at(ring, i) = *ring_at(ring, i - 1);
    }
    struct kept_event *kept = ring_at(ring, at);
    *kept = (struct kept_event){.number = number, .data = xmalloc(len + 1), .len = len};
    memcpy(kept->data, data, len);
    ring->count++;
    ring->bytes += len;
    return true;
}

void ring_snapshot(struct event_ring *ring, uint64_t revision)
{
    uint64_t end = event_number(revision, EVENT_STORED_MAX);
    if (!ring->placed) {
        ring->dropped = end > ring->dropped ? end : ring->dropped;
    } else if (ring->last < end) {
        ring->hole = end;
    }
}

uint64_t ring_next(const struct event_ring *ring)
{
    return (ring->last > ring->base ? ring->last : ring->base) + 1;
}

bool ring_lead(struct event_ring *ring, uint64_t base)
{
    uint64_t missing = ring->hole > ring->dropped ? ring->hole : ring->dropped;
    bool complete = ring->last >= missing, watched = ring->placed;
    ring->base = base > ring->base ? base : ring->base;
    ring->leads = ring->placed = true;
    if (!complete) {
        ring->dropped = missing;
    }
    if (!complete || !watched) {
        ring->last = ring->base;
    }
    ring->hole = 0;
    ring->owed_count = 0;
    return complete || !watched;
}

bool ring_follow(const struct event_ring *ring, uint64_t last, uint64_t *from)
{
    uint64_t newest = ring->last > ring->base ? ring->last : ring->base;
    *from = last != 0 ? last : ring->last;
    return last == 0 || (last >= ring->dropped && last <= newest);
}

void ring_begin(struct event_ring *ring, uint64_t number)
{
    covey_assert(!ring->placed);
    ring->placed = true;
    ring->owed_count = 0;
    ring->last = number;
    ring->dropped = number > ring->dropped ? number : ring->dropped;
}

bool ring_owe(struct event_ring *ring, const struct event_range *range, size_t brought)
{
    if (range->after <= ring->last) { /* the leader continues from here, replacing earlier announcements */
        ring->owed_count = 0;
        if (brought == range->logged) {
            return true;
        }
    }
    if (ring->owed_count == EVENTS_OWED_MAX) { /* merge it into the last range */
        ring->owed[EVENTS_OWED_MAX - 1].until = range->until;
        ring->owed[EVENTS_OWED_MAX - 1].logged += range->logged;
    } else {
        ring->owed[ring->owed_count++] = *range;
    }
    return false;
}

/* Returns whether the ring has all logged events of the range. Transient events are not counted. */
static bool has_logged(struct event_ring *ring, const struct event_range *range)
{
    size_t first = ring_above(ring, range->after), end = ring_above(ring, range->until);
    if (end - first < range->logged) {
        return false;
    }
    uint64_t count = 0;
    for (size_t i = first; i < end; i++) {
        count += event_is_logged(ring_at(ring, i)->number);
    }
    return count >= range->logged;
}

uint64_t ring_allowed(struct event_ring *ring)
{
    uint64_t allowed = ring->last;
    size_t settled = 0;
    for (; settled < ring->owed_count; settled++) {
        const struct event_range *range = &ring->owed[settled];
        if (range->until > ring->last) {
            if (!has_logged(ring, range)) {
                break;
            }
            allowed = range->until;
        }
    }
    ring->owed_count -= settled;
    memmove(ring->owed, ring->owed + settled, ring->owed_count * sizeof ring->owed[0]);
    return allowed;
}

void ring_reset(struct event_ring *ring)
{
    while (ring->count > 0) {
        drop_oldest(ring);
    }
    ring->placed = ring->leads = false;
    ring->last = ring->dropped = ring->hole = ring->base = 0;
    ring->owed_count = 0;
}
