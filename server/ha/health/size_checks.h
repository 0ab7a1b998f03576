/* Finds the stored sizes that their pool ignores, as one condition for each pool. On the leader, inside a transaction.
 */
#ifndef COVEY_SERVER_HA_HEALTH_SIZE_CHECKS_H
#define COVEY_SERVER_HA_HEALTH_SIZE_CHECKS_H

#include "health.h"

/* `ud` is the struct findings. */
int check_ineffective_sizes(struct sql *sql, void *ud, struct error *err);

#endif
