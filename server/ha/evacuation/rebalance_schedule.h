/* Requests a limited rebalance every cluster.rebalance.interval minutes. On the leader. */
#ifndef COVEY_SERVER_EVACUATION_REBALANCE_SCHEDULE_H
#define COVEY_SERVER_EVACUATION_REBALANCE_SCHEDULE_H

void rebalance_schedule_register(void); /* at startup */

#endif
