/* How events reach the watchers of this member (watchers.c): from the database's log and from the leader (ring.h has the order).
 *
 * A member that leads tells its watchers what a write told as soon as the write is settled; all others wait for the leader's word on their Attach
 * streams, so that the order is the same everywhere. Whoever leads next has the events of all changes from its own copy of the log, and each member
 * says how far it has come. One mutex holds ring and watchers; hooks run without it. Events of a member that does not lead (a join's operation) go
 * to its own watchers only, without a number of their own. */
#include "events_private.h"
#include "server/core/base/state.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

enum {
    HOOKS_MAX = 8,
    LEFT_OUT_MIN = 8,   /* fewer events go as they are: a member applies a change only with the next one, or some 50 ms later */
    OWED_MS_MAX = 300,  /* so long a member waits for its log to bring what the leader left out */
    BY_LOG_MS = 500,    /* its log must not be further behind than this */
};

static struct {
    struct daemon *daemon;
    pthread_mutex_t lock;
    pthread_cond_t taken; /* from the leader */
    struct event_ring ring;
    int64_t owed_ms;  /* since then the ring owes something without a break */
    uint64_t goal;    /* an event of the log that was told here, at … */
    int64_t goal_ms;
    uint64_t brought; /* the last event that this member's log brought */
    bool clustered;
    uint64_t term;
    struct {
        void (*fn)(void *ud);
        void *ud;
    } hooks[HOOKS_MAX];
    size_t hook_count;
} events = {.lock = PTHREAD_MUTEX_INITIALIZER};

void events_on_publish(void (*fn)(void *ud), void *ud)
{
    covey_assert(events.hook_count < HOOKS_MAX);
    events.hooks[events.hook_count].fn = fn;
    events.hooks[events.hook_count].ud = ud;
    events.hook_count++;
}

static Covey__V1__Event *unpack(const struct kept_event *kept, struct arena *arena)
{
    Covey__V1__Event *event = covey__v1__event__unpack(&arena->allocator, kept->len, kept->data);
    covey_assert(event != NULL);
    event->number = kept->number;
    return event;
}

/* Tells the watchers what is kept and comes next, up to `until`; false when there is nothing. */
static bool tell_locked(uint64_t until, struct watcher **slow)
{
    struct event_ring *ring = &events.ring;
    size_t i = ring_above(ring, ring->last);
    bool any = false;
    for (; i < ring->count && ring_at(ring, i)->number <= until; i++) {
        const struct kept_event *kept = ring_at(ring, i);
        if (watchers__any_locked()) {
            struct arena arena;
            arena_init(&arena);
            watchers__tell_locked(unpack(kept, &arena), slow);
            arena_clear(&arena);
        }
        ring->last = kept->number;
        any = true;
    }
    return any;
}

/* ---- publishing ---- */

static const char missed[] = "events were missed; start a new watch";

static void call_hooks(void)
{
    for (size_t i = 0; i < events.hook_count; i++) {
        events.hooks[i].fn(events.hooks[i].ud);
    }
}

static void keep_locked(const Covey__V1__Event *event)
{
    struct event_ring *ring = &events.ring;
    size_t above = ring_above(ring, event->number);
    if (above > 0 && ring_at(ring, above - 1)->number == event->number) {
        return; /* from this member's copy of the log */
    }
    size_t len = covey__v1__event__get_packed_size(event);
    uint8_t *data = xmalloc(len + 1);
    covey__v1__event__pack(event, data);
    ring_keep(ring, event->number, data, len);
    free(data);
}

/* Something that is only memory. */
static void publish_locked(Covey__V1__Event *event, struct watcher **slow)
{
    event->number = 0;
    if (events.ring.leads) {
        event->number = ring_next(&events.ring);
        keep_locked(event);
        events.ring.last = event->number;
    }
    watchers__tell_locked(event, slow);
}

void events_publish(Covey__V1__Event *event)
{
    struct watcher *slow = NULL;
    pthread_mutex_lock(&events.lock);
    publish_locked(event, &slow);
    pthread_mutex_unlock(&events.lock);
    watchers__end_slow(slow);
    call_hooks();
}

void events_publish_here(Covey__V1__Event *event)
{
    struct watcher *slow = NULL;
    event->number = 0;
    pthread_mutex_lock(&events.lock);
    watchers__tell_locked(event, &slow);
    pthread_mutex_unlock(&events.lock);
    watchers__end_slow(slow);
}

/* Tells what was owed, as far as it is here by now. */
static void settle_owed_locked(struct watcher **slow)
{
    struct event_ring *ring = &events.ring;
    size_t before = ring->owed_count;
    if (before == 0) {
        return;
    }
    if (tell_locked(ring_allowed(ring), slow)) {
        pthread_cond_broadcast(&events.taken);
    }
    if (ring->owed_count < before) {
        events.owed_ms = time_mono_ms();
    }
}

static bool is_late_locked(void)
{
    return events.ring.owed_count > 0 && time_mono_ms() - events.owed_ms > OWED_MS_MAX;
}

bool events_take(const struct event_range *range, Covey__V1__Event *const *list, size_t count)
{
    struct watcher *slow = NULL;
    struct event_ring *ring = &events.ring;
    size_t logged = 0;
    for (size_t i = 0; i < count; i++) {
        logged += event_is_logged(list[i]->number);
    }
    pthread_mutex_lock(&events.lock);
    if (ring->owed_count == 0) {
        events.owed_ms = time_mono_ms();
    }
    bool at_once = !ring->leads && ring_owe(ring, range, logged);
    for (size_t i = 0; i < count && !ring->leads; i++) {
        const Covey__V1__Event *event = list[i];
        if (event->number <= ring->last) {
            continue; /* told before, by a former leader or on a former stream */
        }
        keep_locked(event);
        if (at_once) {
            watchers__tell_locked(event, &slow);
            ring->last = event->number;
        }
    }
    settle_owed_locked(&slow);
    bool late = is_late_locked();
    pthread_cond_broadcast(&events.taken);
    pthread_mutex_unlock(&events.lock);
    watchers__end_slow(slow);
    return !late;
}

/* The last event of the log that was told here. */
static uint64_t last_logged_locked(void)
{
    struct event_ring *ring = &events.ring;
    size_t i = ring_above(ring, ring->last);
    while (i > 0 && !event_is_logged(ring_at(ring, i - 1)->number)) {
        i--;
    }
    return i > 0 ? ring_at(ring, i - 1)->number : 0;
}

bool events_by_log(void)
{
    pthread_mutex_lock(&events.lock);
    bool by_log = !is_late_locked() && events.brought >= events.goal;
    if (time_mono_ms() - events.goal_ms >= BY_LOG_MS) {
        events.goal = last_logged_locked();
        events.goal_ms = time_mono_ms();
    }
    pthread_mutex_unlock(&events.lock);
    return by_log;
}

void events_wait(uint64_t number, int64_t ms)
{
    struct timespec until;
    time_deadline(&until, ms);
    pthread_mutex_lock(&events.lock);
    while (number != 0 && (!events.ring.placed || events.ring.last < number) && pthread_cond_timedwait(&events.taken, &events.lock, &until) == 0) {
    }
    pthread_mutex_unlock(&events.lock);
}

/* ---- what the database says ---- */

/* Who watches a server that joins a cluster watches the cluster from then on. A resumed stream ends, because its history does. */
static void on_open(void)
{
    bool clustered = daemon_clustered(events.daemon);
    pthread_mutex_lock(&events.lock);
    ring_reset(&events.ring);
    events.brought = events.goal = 0;
    struct watcher *ended = events.clustered ? watchers__take_locked() : watchers__take_resumed_locked();
    events.clustered = clustered;
    pthread_mutex_unlock(&events.lock);
    watchers__end(ended, STATUS_UNAVAILABLE, missed);
}

static void on_leads(bool leads, uint64_t term, uint64_t index)
{
    struct watcher *ended = NULL, *slow = NULL;
    pthread_mutex_lock(&events.lock);
    bool told = false, begins = leads && (!events.ring.leads || term != events.term);
    events.term = term;
    events.ring.leads = leads;
    if (begins) {
        uint64_t base = event_number(index, EVENT_STORED_MAX);
        if (!ring_lead(&events.ring, base)) {
            ended = watchers__take_locked();
        }
        watchers__greet_locked(events.ring.last, &slow);
        told = tell_locked(base, &slow);
    }
    pthread_mutex_unlock(&events.lock);
    watchers__end(ended, STATUS_RESOURCE_EXHAUSTED, missed);
    watchers__end_slow(slow);
    if (told) {
        call_hooks();
    }
}

static void on_told(uint64_t revision, uint32_t place, const void *data, size_t len)
{
    pthread_mutex_lock(&events.lock);
    if (data == NULL) {
        ring_snapshot(&events.ring, revision);
    } else {
        events.brought = event_number(revision, place);
        ring_keep(&events.ring, events.brought, data, len);
    }
    pthread_mutex_unlock(&events.lock);
}

static void on_settled(uint64_t revision)
{
    struct watcher *ended = NULL, *slow = NULL;
    pthread_mutex_lock(&events.lock);
    bool told = false;
    if (events.ring.leads) {
        if (events.ring.dropped > events.ring.last) { /* one batch had more events than the ring keeps */
            ended = watchers__take_locked();
        }
        uint64_t until = event_number(revision, EVENT_STORED_MAX);
        told = tell_locked(until, &slow);
        if (until > events.ring.base) {
            events.ring.base = until;
        }
    } else {
        settle_owed_locked(&slow);
    }
    pthread_mutex_unlock(&events.lock);
    watchers__end(ended, STATUS_RESOURCE_EXHAUSTED, missed);
    watchers__end_slow(slow);
    if (told) {
        call_hooks();
    }
}

/* ---- for watchers.c ---- */

void events__lock(void)
{
    pthread_mutex_lock(&events.lock);
}

void events__unlock(void)
{
    pthread_mutex_unlock(&events.lock);
}

bool events__place_locked(uint64_t *last)
{
    *last = events.ring.last;
    return events.ring.placed;
}

/* ---- between members ---- */

uint64_t events_last(void)
{
    pthread_mutex_lock(&events.lock);
    uint64_t last = events.ring.placed ? events.ring.last : 0;
    pthread_mutex_unlock(&events.lock);
    return last;
}

bool events_follow(uint64_t last, uint64_t *from)
{
    pthread_mutex_lock(&events.lock);
    bool follows = ring_follow(&events.ring, last, from);
    pthread_mutex_unlock(&events.lock);
    return follows;
}

void events_begin(uint64_t number)
{
    struct watcher *slow = NULL;
    pthread_mutex_lock(&events.lock);
    if (!events.ring.placed) {
        ring_begin(&events.ring, number);
        watchers__greet_locked(events.ring.last, &slow);
    }
    pthread_mutex_unlock(&events.lock);
    watchers__end_slow(slow);
}

static bool after_locked(uint64_t number, bool by_log, struct arena *arena, Covey__V1__Event ***out, size_t *count, struct event_range *range)
{
    struct event_ring *ring = &events.ring;
    *range = (struct event_range){number, number, 0};
    *count = 0;
    *out = NULL;
    if (number < ring->dropped) {
        return false;
    }
    size_t first = ring_above(ring, number), end = first;
    for (; end < ring->count && ring_at(ring, end)->number <= ring->last; end++) {
        range->until = ring_at(ring, end)->number;
        range->logged += event_is_logged(range->until);
    }
    bool leave_out = by_log && range->logged >= LEFT_OUT_MIN;
    *out = arena_alloc(arena, (end - first + 1) * sizeof(Covey__V1__Event *));
    for (size_t i = first; i < end; i++) {
        if (!leave_out || !event_is_logged(ring_at(ring, i)->number)) {
            (*out)[(*count)++] = unpack(ring_at(ring, i), arena);
        }
    }
    return true;
}

bool events__kept_locked(uint64_t number, struct arena *arena, Covey__V1__Event ***out, size_t *count)
{
    struct event_range range;
    return after_locked(number, false, arena, out, count, &range);
}

uint64_t events__oldest_locked(void)
{
    return events.ring.dropped;
}

bool events_after(uint64_t number, bool by_log, struct arena *arena, Covey__V1__Event ***out, size_t *count, struct event_range *range)
{
    pthread_mutex_lock(&events.lock);
    bool complete = after_locked(number, by_log, arena, out, count, range);
    pthread_mutex_unlock(&events.lock);
    return complete;
}

void events_gap(void)
{
    pthread_mutex_lock(&events.lock);
    struct watcher *all = watchers__take_locked();
    events.ring.placed = false;
    events.ring.owed_count = 0;
    pthread_mutex_unlock(&events.lock);
    watchers__end(all, STATUS_RESOURCE_EXHAUSTED, missed);
}

void events_init(struct daemon *daemon)
{
    static const struct state_listener listener = {.open = on_open, .leads = on_leads, .told = on_told, .settled = on_settled};
    pthread_condattr_t attr;
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&events.taken, &attr);
    pthread_condattr_destroy(&attr);
    events.daemon = daemon;
    state_listen(&listener);
    watchers__start();
    event_logging_start();
}
