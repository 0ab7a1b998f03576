/* The leader's part of the evacuations and restores that no administrator requests: before a member's shutdown, at its
 * next start, and after its failover. They are the ordinary operations with another `cause`. */
#ifndef COVEY_SERVER_EVACUATION_UNATTENDED_H
#define COVEY_SERVER_EVACUATION_UNATTENDED_H

#include "steps.h"

/* The mode in the stored request of the operations around a shutdown. Clients cannot give it. */
#define UNATTENDED_MODE "shutdown"
#define UNATTENDED_SERVICE "covey.internal.v1.UnattendedMaintenance"

void unattended_bind(void);

/* Fails once an evacuation before a shutdown must stop no further instance. Never blocks. */
int unattended_check_time(const struct transfer *transfer, struct error *err);
/* Waits for a limited time until the members that have the transfer's instances are back, too. */
int unattended_await_holders(struct transfer *transfer, struct error *err);
/* Removes the member's SHUTDOWN_MARK. The first is for a transaction, and the second is a write of its own. */
int unattended_unmark(struct sql *sql, uint64_t member, struct error *err);
int unattended_finish(const struct transfer *transfer, struct error *err);

/* Inside a write: has the member's next start restore it. */
int unattended_mark(struct sql *sql, uint64_t member, struct error *err);

#endif
