/* What users see of an upgrade that is under way, and the way out if a member is lost during it. */
#ifndef COVEY_SERVER_CLUSTER_UPGRADE_WAIT_H
#define COVEY_SERVER_CLUSTER_UPGRADE_WAIT_H

#include "cluster.h"

enum { UPGRADE_PLANNED_MS = 3600 * 1000 }; /* a longer upgrade is an incident */

/* Names the members that wait and those that are still to upgrade. Returns NULL if all have the same version. */
const char *upgrade_describe(struct arena *arena);

/* The answer of a blocked member to a request that must wait. */
int upgrade_refuse(struct error *err);

/* When this daemon first saw the present upgrade, or 0 if that member is not blocked. */
int64_t upgrade_blocked_since_ns(uint64_t member);

/* Called repeatedly while this member is blocked, and with 0 when that ends. A long wait is a condition. */
void upgrade_report_wait(int64_t waited_ms);

/* On a blocked leader: stops waiting for a member that is being removed by force, and returns when this member serves.
 * The removal can then assume the newest schema. Blocks. */
int upgrade_finish_without(uint64_t member, const char *name, struct error *err);

#endif
