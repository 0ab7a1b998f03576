/* Updates that do not wait for the schedule, because a replica is missing or cannot be used. On the leader. */
#ifndef COVEY_SERVER_REPLICAS_REPAIR_H
#define COVEY_SERVER_REPLICAS_REPAIR_H

#include "usability.h"

/* Inside a transaction: says what an update would repair now. *need lives in `arena`, and is NULL for nothing. */
int repair_find(struct sql *sql, const struct instance *instance, const struct online_members *online,
                const struct replica_assessment *assessment, const char **need, struct arena *arena, struct error *err);
/* With `skips_busy`, without the members that an update is still sending to. */
int repair_find_beside(struct sql *sql, const struct instance *instance, const struct online_members *online,
                       const struct replica_assessment *assessment, bool skips_busy, const char **need,
                       struct arena *arena, struct error *err);

/* The rest never blocks. Each round of the sweep calls this for the instances in need. It requests an update, unless
 * one is under way. While the need stays the same, the pauses between attempts grow. */
void repair_request(const struct instance *instance, const char *need, bool updating);
/* Instead of that, while the outcome of an attempt is open. */
void repair_keep(int64_t instance);
/* Forgets the instances that this round has not named. Returns whether any remain. */
bool repair_end_round(void);

/* At startup: makes `covey cluster wait` wait for repairs. */
void repair_register(void);

#endif
