/* The guest events of a profile's change, if they exceed one write. The change stores a record instead, and later
 * writes emit the events and advance that record, so they survive a timeout or a new leader. On the leader. */
#ifndef COVEY_SERVER_SERVICES_GUEST_DEFERRED_EVENTS_H
#define COVEY_SERVER_SERVICES_GUEST_DEFERRED_EVENTS_H

#include "server/core/base/settings.h"

enum { GUEST_WRITE_BYTES_MAX = 2 << 20 }; /* of the events in one write; the log has each of them twice */

/* Inside a transaction. */
int deferred_events_store(struct sql *sql, int64_t profile, const struct spec *former, struct error *err);

/* Emits all stored events. Blocks. */
int deferred_events_emit(struct error *err);
/* A request holds the periodic job back until the hosts have the devices that the events announce. */
void deferred_events_hold(bool hold);
void deferred_events_register(void);

#endif
