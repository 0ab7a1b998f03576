/* Events: lifecycle, operation and logging messages, numbered in the whole cluster, to every watcher exactly once.
 *
 * Whatever makes an event within a write (the fn of a db_write) makes it part of that change: it is told when the change is committed, once, whoever leads
 * then. Outside of a write it is only memory: told now, on the leader, and lost with it. Each member keeps the last events and serves its own watchers; a
 * watcher that cannot keep up is ended, never skipped. Thread: any. */
#ifndef COVEY_SERVER_EVENTS_H
#define COVEY_SERVER_EVENTS_H

#include "covey/v1/event.pb-c.h"
#include "covey/v1/operation.pb-c.h"
#include "ring.h"
#include "server/core/base/daemon.h"
#include <jansson.h>

enum { EVENTS_WATCHERS_MAX = 4096 };

void events_init(struct daemon *daemon); /* binds covey.v1.Events */

/* A lifecycle event. context_json: an object or NULL. requestor: the call's caller or NULL. location: member name, NULL = this member. */
void events_lifecycle(const char *action, const char *source, const char *project, const struct caller *requestor, const char *context_json, const char *location);
/* Hears of the object of each lifecycle event that is made here, also within a write that fails yet; must not block. One, set at start. */
void events_on_lifecycle(void (*fn)(const char *source, const char *project));
/* A line for the daemon's log that administrators hear of too, as an event of type logging. On the leader. `event` as in log_event(). */
void events_log(enum log_level level, const char *event, const char *line);
/* The state of an operation changed. */
void events_operation(const Covey__V1__Operation *operation, const char *project);

/* For one container only: type "config" or "device"; metadata is taken. `instance` may be several names joined by "/". */
void events_guest(const char *type, const char *project, const char *instance, json_t *metadata);
/* Handler of a call that streams these to the container's guest socket; `types` as in covey.internal.v1.WatchGuestRequest. */
int events_watch_guest(struct rpc_call *call, const char *project, const char *instance, const char *types, struct error *err);

/* For long work on this thread that has no write at hand: what it makes outside of writes is collected in `held` and goes with a later one, by
 * events_tell_held() within that. NULL: not (any more). */
void events_hold(struct buf *held);
bool events_held_by(const struct buf *held); /* this thread collects there */
void events_tell_held(const struct buf *held);

/* Whether the event's metadata have this text under the key. */
bool event_says(const Covey__V1__Event *event, const char *key, const char *text);

/* Tells one that is only memory. */
void events_publish(Covey__V1__Event *event);
/* The same, but only those who watch this member hear of it. */
void events_publish_here(Covey__V1__Event *event);

/* ---- for the Attach streams ---- */
/* What the leader tells, on its members. Known numbers are dropped: they come again after a change of leader or on a new stream. False: the log does not bring
 * what the leader left out: events_by_log() says so, and it is time for a report. */
bool events_take(const struct event_range *range, Covey__V1__Event *const *list, size_t count);
/* For each report to the leader: whether it may leave out what the log brings. */
bool events_by_log(void);
/* Number of the last event that was told here; 0 while this member has no place in the order of events, on its way into a cluster. */
uint64_t events_last(void);
/* Waits until this member's watchers have been told up to there, at most so long. */
void events_wait(uint64_t number, int64_t ms);
/* On the leader: where a member goes on that was told everything up to `last`; 0 = from now. False: some are not kept any more. */
bool events_follow(uint64_t last, uint64_t *from);
/* On a member without a place: the leader's events begin after this one. */
void events_begin(uint64_t number);
/* On the leader: told events after `number`, copies in arena; false when some of them are not kept any more. `by_log`: those of the log are left out if there are
 * many. `range` says what was there. */
bool events_after(uint64_t number, bool by_log, struct arena *arena, Covey__V1__Event ***out, size_t *count, struct event_range *range);
/* On a member that missed events: ends all its watchers with an error (they would skip otherwise); the next Attach gives it a new place. */
void events_gap(void);
/* Called (any thread, must not block) whenever an event was published on this member; at most 8 hooks, set at start. */
void events_on_publish(void (*fn)(void *ud), void *ud);

#endif
