/* Lifecycle events for watchers outside the event's own project, whose lists also show its object.
 *
 * One further event of an internal type names all those projects, however many they are. Each member turns it into a
 * lifecycle event for a watcher that does not get the original. */
#ifndef COVEY_SERVER_CORE_EVENTS_SHARED_H
#define COVEY_SERVER_CORE_EVENTS_SHARED_H

#include "covey/v1/event.pb-c.h"
#include "proto/core/core.h"

#define EVENT_SHARED_TYPE "shared"
#define EVENT_SHARED_SEPARATOR "/" /* no project has it in its name */

struct event_audience {
    const char *projects; /* joined by EVENT_SHARED_SEPARATOR */
    /* The project through which the change was made, or NULL. Only its watchers, and those who may see the original,
     * get the requestor and the whole context. */
    const char *origin;
    bool is_in_project;   /* the object's URL names a project, and each watcher gets it with its own */
    bool needs_owner;     /* only for watchers who may see the original's project */
    const char *assignee; /* with `needs_owner`: one of `projects` whose watchers get it nevertheless, or NULL */
};

/* Pure. The results are in the arena, and borrow from the arguments. */
Covey__V1__Event *event_share(const Covey__V1__Event *event, const struct event_audience *audience,
                              struct arena *arena);
Covey__V1__Event *event_in_project(const Covey__V1__Event *event, const char *project, struct arena *arena);

/* Returns a text of a lifecycle event's metadata or of its context, or "". */
const char *event_text(const Covey__V1__Event *event, const char *key);
const char *event_context_text(const Covey__V1__Event *event, const char *key);

/* Call once, at startup. `route` gets each lifecycle event of a write on the executor, and passes it on, changed or
 * with others, by events_tell(). */
void events_route_with(void (*route)(const Covey__V1__Event *event));
void events_tell(const Covey__V1__Event *event);

struct event_filter;
/* Returns the project in which the watcher gets this shared event, or NULL. */
const char *events__shared_project(const struct event_filter *filter, const Covey__V1__Event *shared);
/* Returns the lifecycle event for a watcher that gets the shared one. */
Covey__V1__Event *events__unshare(const struct event_filter *filter, const Covey__V1__Event *shared,
                                  struct arena *arena);

#endif
