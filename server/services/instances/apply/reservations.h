/* A stored change can take a volume or an address from an instance long before its host learns of that. Both stay
 * reserved for the instance until a pass has applied the device. See docs/design/absent-members.md. All functions run
 * in a transaction on the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_RESERVATIONS_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_RESERVATIONS_H

#include "items.h"

/* Reserves what `before` has and `after` lacks, and then marks the devices as pending, also in `after`. Call it before
 * the hooks for NICs, which free the addresses. */
int reservations_add(struct sql *sql, const struct instance *before, struct instance *after, struct error *err);
/* After a pass has examined the current devices: releases the reservations of those that it has not left. */
int reservations__release(struct sql *sql, int64_t instance, const struct item_outcome *outcome, struct arena *arena,
                          struct error *err);
int reservations_have_address(struct sql *sql, int64_t instance, bool *has_address, struct error *err);

#endif
