/* Gives up the instances and custom volumes of an offline member. On the leader. */
#ifndef COVEY_SERVER_REPLICAS_GIVE_UP_H
#define COVEY_SERVER_REPLICAS_GIVE_UP_H

#include "server/services/backups/lost_objects.h"

/* ---- give_up.c: see struct give_up_steps ---- */
int give_up_write(struct sql *sql, struct lost_objects *lost, struct error *err);
int give_up_fence(struct lost_objects *lost, struct job **job, struct error *err);
int give_up_keep_replicas(struct sql *sql, struct lost_objects *lost, struct error *err);
int give_up_check_offline(const struct lost_objects *lost, struct error *err); /* outside a transaction */

/* ---- stale_runs.c ---- */
/* Inside a write: if the instance still runs when its member returns, it is killed. */
int stale_run_record(struct sql *sql, const struct instance *instance, struct error *err);
void stale_runs_watch(void); /* at each tick of the leader */
void stale_runs_register(void);

/* ---- lost_members.c ---- */
void lost_members_bind(void);

#endif
