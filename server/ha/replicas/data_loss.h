/* Failover from a member that is online, but has lost the pool of an instance's root or of a volume that follows it.
 * See docs/design/dead-pools.md. On the leader. */
#ifndef COVEY_SERVER_REPLICAS_DATA_LOSS_H
#define COVEY_SERVER_REPLICAS_DATA_LOSS_H

#include "server/model/conditions.h"
#include "server/services/instances/instance.h"

/* ---- data_loss.c ---- */
/* Inside a transaction: the instance's specification with only the volumes that its replicas have to replace. */
int data_loss_spec(struct sql *sql, const struct instance *instance, struct arena *arena,
                   Covey__Internal__V1__InstanceSpec **out, struct error *err);
/* Since when the instance's member has been confirming the loss to this leader, as Unix time; 0 if it has not. */
int64_t data_loss_since_ns(int64_t instance);
/* Bracket the forced stop of such an instance. No further failover is requested in between. */
void data_loss_begin_stop(int64_t instance);
void data_loss_end_stop(int64_t instance, bool has_stopped);
/* Whether the member has failed to confirm the last of those stops. */
bool data_loss_blocks_stop(int64_t instance);
void data_loss_register(void);

/* ---- data_loss_advice.c ---- */
/* Inside a transaction. `condition` reports that a member's local pool is unavailable, has failed or hangs. If
 * instances with replicas have data in that pool, its fix names the replicas, and says when or how they are used. */
int data_loss_advise(struct sql *sql, struct condition *condition, struct arena *arena, struct error *err);

#endif
