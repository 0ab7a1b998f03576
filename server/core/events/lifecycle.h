/* The typed form of a lifecycle event. It is derived for each watcher, so the log does not grow. Pure. */
#ifndef COVEY_SERVER_CORE_EVENTS_LIFECYCLE_H
#define COVEY_SERVER_CORE_EVENTS_LIFECYCLE_H

#include "covey/v1/event.pb-c.h"
#include "proto/core/core.h"

/* Returns NULL for an event of another type. The result is in the arena, and borrows strings from the event. */
Covey__V1__LifecycleEvent *events__lifecycle_of(const Covey__V1__Event *event, struct arena *arena);

#endif
