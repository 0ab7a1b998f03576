/* The write in which an instance and its `-lost` copy exchange their data: the roots, the volumes, and the snapshots
 * and local backups of both. Each keeps its name and its configuration. Nothing is deleted. */
#ifndef COVEY_SERVER_REPLICAS_RECLAIM_SWITCH_H
#define COVEY_SERVER_REPLICAS_RECLAIM_SWITCH_H

#include "followers.h"

struct reclaim_pair {
    struct instance *instance, *lost;
    struct followers volumes, lost_volumes; /* in the same order */
};

int reclaim_switch(struct sql *sql, const struct reclaim_pair *pair, struct arena *arena, struct error *err);

#endif
