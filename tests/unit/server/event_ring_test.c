/* Simulates a cluster of event rings, with members that apply the log at their own pace and changing leaders. A
 * member's watchers must receive each event once and in order, or be disconnected. */
#include "server/core/events/ring.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { MEMBERS = 4, STEPS = 60000, SEEDS = 12, LOG_MAX = STEPS + 2, EVENTS_MAX = 3 };

struct member {
    struct event_ring ring;
    uint64_t applied; /* revision */
    uint64_t stream;  /* the leader has sent it everything up to here; 0 = it has no stream */
    uint64_t told;    /* the last event of the log that its watchers have */
    bool watched;
};

struct world {
    struct member members[MEMBERS];
    int leader;
    uint8_t events[LOG_MAX]; /* by revision */
    uint64_t revision;
    unsigned ended, told, seed;
};

static unsigned chance(struct world *world, unsigned below)
{
    return (unsigned)rand_r(&world->seed) % below;
}

/* The first event of the log after this number; 0 = none. */
static uint64_t next_in_log(const struct world *world, uint64_t number)
{
    uint64_t revision = (number & ~(UINT64_C(1) << 62)) >> EVENT_PLACE_BITS,
             place = number & ((1 << EVENT_PLACE_BITS) - 1);
    if (place < world->events[revision]) {
        return number + 1;
    }
    while (++revision <= world->revision) {
        if (world->events[revision] > 0) {
            return event_number(revision, 1);
        }
    }
    return 0;
}

static void deliver(struct world *world, struct member *member, uint64_t number)
{
    assert_true(number > member->ring.last);
    member->ring.last = number;
    if (event_is_logged(number) && member->watched) {
        assert_int_equal(number, next_in_log(world, member->told));
        member->told = number;
        world->told++;
    }
}

/* Adds a watcher that starts at the current position. */
static void watch(struct member *member)
{
    member->watched = member->ring.placed;
    member->told = member->ring.last;
}

static void deliver_new_events(struct world *world, struct member *member)
{
    for (size_t i = ring_above(&member->ring, member->ring.last); i < member->ring.count; i++) {
        deliver(world, member, ring_at(&member->ring, i)->number);
    }
}

/* Delivers the events that the leader announced earlier and that the member has now applied. */
static void tell_owed(struct world *world, struct member *member)
{
    uint64_t allowed = ring_allowed(&member->ring);
    for (size_t i = ring_above(&member->ring, member->ring.last);
         i < member->ring.count && ring_at(&member->ring, i)->number <= allowed; i++) {
        deliver(world, member, ring_at(&member->ring, i)->number);
    }
}

static void apply(struct world *world, struct member *member)
{
    uint64_t revision = ++member->applied;
    for (uint32_t place = 1; place <= world->events[revision]; place++) {
        ring_keep(&member->ring, event_number(revision, place), "event", 5);
    }
    tell_owed(world, member);
}

static void end(struct world *world, struct member *member)
{
    world->ended += member->watched;
    member->watched = false;
}

static void lead(struct world *world, int next)
{
    struct member *leader = &world->members[next];
    for (int i = 0; i < MEMBERS; i++) {
        world->members[i].stream = 0;
        world->members[i].ring.leads = false;
    }
    while (leader->applied < world->revision) {
        apply(world, leader);
    }
    world->events[++world->revision] = 0; /* a leader begins with an entry of its own */
    leader->applied++;
    if (!ring_lead(&leader->ring, event_number(world->revision, EVENT_STORED_MAX))) {
        end(world, leader);
    }
    deliver_new_events(world, leader);
    world->leader = next;
}

/* One round of the leader's stream to a member, with the events of the log or without them. */
static void feed(struct world *world, struct member *member, bool by_log)
{
    struct event_ring *from = &world->members[world->leader].ring;
    if (member->stream == 0) {
        uint64_t last = member->ring.placed ? member->ring.last : 0;
        if (!ring_follow(from, last, &member->stream)) {
            end(world, member);
            member->ring.placed = false;
            member->stream = 0;
            return;
        }
        if (!member->ring.placed) {
            ring_begin(&member->ring, member->stream);
        }
    }
    if (!by_log && member->ring.owed_count > 0) { /* it requests the events that its log does not have */
        member->stream = member->ring.last;
    }
    if (member->stream < from->dropped) {
        end(world, member);
        member->ring.placed = false;
        member->stream = 0;
        return;
    }
    size_t first = ring_above(from, member->stream), end = first;
    struct event_range range = {member->stream, member->stream, 0};
    for (; end < from->count && ring_at(from, end)->number <= from->last; end++) {
        range.until = ring_at(from, end)->number;
        range.logged += event_is_logged(range.until);
    }
    if (end == first) {
        return;
    }
    bool at_once = ring_owe(&member->ring, &range, by_log ? 0 : range.logged);
    for (size_t i = first; i < end; i++) {
        uint64_t number = ring_at(from, i)->number;
        if (number > member->ring.last && !(by_log && event_is_logged(number))) {
            ring_keep(&member->ring, number, "event", 5);
            if (at_once) {
                deliver(world, member, number);
            }
        }
    }
    member->stream = range.until;
    tell_owed(world, member);
}

static void restart(struct world *world, struct member *member)
{
    member->watched = false;
    ring_reset(&member->ring);
    uint64_t snapshot = chance(world, 2) ? member->applied - chance(world, 50) % (member->applied + 1) : 0;
    uint64_t applied = member->applied;
    member->applied = snapshot;
    if (snapshot > 0) {
        ring_snapshot(&member->ring, snapshot);
    }
    while (member->applied < applied) {
        apply(world, member);
    }
}

static void step(struct world *world)
{
    int which = (int)chance(world, MEMBERS);
    struct member *member = &world->members[which], *leader = &world->members[world->leader];
    unsigned what = chance(world, 1000);
    if (what < 400) {
        world->events[++world->revision] = (uint8_t)(chance(world, 4) ? 1 : chance(world, EVENTS_MAX + 1));
        apply(world, leader);
        deliver_new_events(world, leader);
        leader->ring.base = event_number(world->revision, EVENT_STORED_MAX);
    } else if (what < 450) {
        uint64_t number = ring_next(&leader->ring);
        ring_keep(&leader->ring, number, "memory", 6);
        deliver(world, leader, number);
    } else if (what < 700 && which != world->leader) {
        for (unsigned i = chance(world, 8); i > 0 && member->applied < world->revision; i--) {
            apply(world, member);
        }
    } else if (what < 960 && which != world->leader) {
        feed(world, member, chance(world, 3) != 0);
    } else if (what < 985) {
        if (!member->watched) {
            watch(member);
        }
    } else if (what < 990 && which != world->leader) {
        if (member->applied + 40 < world->revision) { /* too far behind: it gets a snapshot */
            member->applied = world->revision - chance(world, 10);
            ring_snapshot(&member->ring, member->applied);
        }
    } else if (what < 993) {
        lead(world, which);
    } else if (what == 993 && which != world->leader) {
        member->stream = 0;
        restart(world, member);
    }
}

static void each_event_once(void **state)
{
    unsigned told = 0, ended = 0;
    for (unsigned seed = 1; seed <= SEEDS; seed++) {
        struct world *world = xcalloc(1, sizeof *world);
        world->seed = seed;
        lead(world, 0);
        for (int i = 0; i < STEPS; i++) {
            step(world);
        }
        for (int i = 0; i < MEMBERS; i++) { /* when idle, every watcher has every event */
            if (i != world->leader) {
                feed(world, &world->members[i], false);
            }
            assert_true(!world->members[i].watched || next_in_log(world, world->members[i].told) == 0);
        }
        for (int i = 0; i < MEMBERS; i++) {
            ring_reset(&world->members[i].ring);
        }
        told += world->told;
        ended += world->ended;
        free(world);
    }
    assert_true(told > SEEDS * STEPS / 4);
    assert_true(ended > 0 && ended < told / 1000); /* only members that received a snapshot and then became leader */
}

static void follows_only_its_own_history(void **state)
{
    struct event_ring *ring = xcalloc(1, sizeof *ring);
    assert_true(ring_lead(ring, event_number(1, EVENT_STORED_MAX)));
    uint64_t before = ring_next(ring);
    assert_true(ring_keep(ring, before, "a", 1));
    assert_false(ring_keep(ring, before, "a", 1));
    ring->last = before;
    assert_true(ring_next(ring) > event_number(1, 5));
    uint64_t from = 0;
    assert_true(ring_follow(ring, before, &from));
    assert_int_equal(from, before);
    assert_false(ring_follow(ring, event_number(9, 1), &from)); /* of another history */
    ring_reset(ring);
    free(ring);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_event_once),
        cmocka_unit_test(follows_only_its_own_history),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
