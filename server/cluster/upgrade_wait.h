/* What users see of an upgrade that is under way, and the way out if a member is lost during it. */
#ifndef COVEY_SERVER_CLUSTER_UPGRADE_WAIT_H
#define COVEY_SERVER_CLUSTER_UPGRADE_WAIT_H

#include "cluster.h"

/* Names the members that wait and those that are still to upgrade. Returns NULL if all have the same version. */
const char *upgrade_describe(struct arena *arena);

/* Called repeatedly while this member is blocked, and with 0 when that ends. A long wait is a condition. */
void upgrade_report_wait(int64_t waited_ms);

/* On a blocked leader: stops waiting for a member that is being removed by force, and returns when this member serves.
 * The removal can then assume the newest schema. Blocks. */
int upgrade_finish_without(uint64_t member, const char *name, struct error *err);

#endif
