/* Measurements of this process's Raft participant, for the metrics. Any thread. */
#ifndef COVEY_STORAGE_RAFT_STATS_H
#define COVEY_STORAGE_RAFT_STATS_H

#include "proto/core/histogram.h"

extern struct histogram raft_commit_duration; /* from proposing an entry until it is committed */
extern struct histogram raft_fsync_duration;  /* from appending entries until they are on disk */

uint64_t raft_stats_leader_changes(void);
/* On the leader: how many log entries the member has not confirmed. False for a spare, which receives none. */
bool raft_stats_lag(uint64_t member, uint64_t *entries);

struct raft_node;
/* Called on the loop thread after each iteration. */
void raft_stats__update(struct raft_node *node);

#endif
