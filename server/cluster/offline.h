/* The refusal of a request whose object is on an offline member. Thread: any. */
#ifndef COVEY_SERVER_CLUSTER_OFFLINE_H
#define COVEY_SERVER_CLUSTER_OFFLINE_H

#include "proto/core/error.h"

#include <stdint.h>

/* Sets UNAVAILABLE with this text, and a hint that names the member. */
int member_refuse_offline(struct error *err, uint64_t member, const char *text);
/* Fails with UNAVAILABLE and "Cluster member NAME is offline". A loop that waits for a member asks this each time. */
int member_check_online(uint64_t member, struct error *err);

#endif
