/* Lets periodic work on the leader skip the instances while their members report nothing new. */
#ifndef COVEY_SERVER_CLUSTER_STATUS_CHANGES_H
#define COVEY_SERVER_CLUSTER_STATUS_CHANGES_H

#include <stdint.h>

/* A number that rises whenever the reported status of an instance may have changed. Any thread. */
uint64_t attach_status_changes(void);

#endif
