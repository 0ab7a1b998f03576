/* The events by which guests learn of a change of their profile. On the leader. */
#ifndef COVEY_SERVER_SERVICES_GUEST_PROFILE_EVENTS_H
#define COVEY_SERVER_SERVICES_GUEST_PROFILE_EVENTS_H

#include "server/services/instances/admission/change_plan.h"

enum event_delivery {
    EVENTS_WITH_CHANGE, /* those about keys in the change's transaction, and those about devices with each pass */
    EVENTS_DEFERRED,    /* they exceed one write; see deferred_events.h */
};

/* Whether a guest can notice the difference between these keys. */
bool profile_events_concern(const struct settings *before, const struct settings *after);

/* In the change's transaction, after the profile has been stored: emits or defers the events. `former` has the
 * profile's earlier settings. */
int profile_events_store(struct sql *sql, int64_t profile, const struct spec *former, const struct change_plan *plan,
                         enum event_delivery *delivery, struct error *err);
/* After the hosts have the change: emits the remaining events, and opens or closes the guests' sockets. A failure is
 * logged, and a periodic job emits the deferred events later. Blocks. */
void profile_events_finish(const struct change_plan *plan);

#endif
