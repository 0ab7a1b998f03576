/* See raft_stats.h. */
#include "raft_stats.h"

#include "raft_node_private.h"

struct histogram raft_commit_duration, raft_fsync_duration;

struct follower {
    uint64_t id, lag;
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    uint64_t leader, leader_changes;
    struct follower *followers;
    size_t count, capacity;
} stats = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void note_followers(struct raft *raft)
{
    const raft_index last = raft_shim_last_index(raft);
    if (stats.capacity < raft->configuration.n) {
        stats.capacity = raft->configuration.n;
        stats.followers = xrealloc(stats.followers, stats.capacity * sizeof *stats.followers);
    }
    for (unsigned i = 0; i < raft->configuration.n; i++) {
        const struct raft_server *server = &raft->configuration.servers[i];
        raft_index match = 0;
        if (server->role != RAFT_SPARE && server->id != raft->id && raft_match_index(raft, server->id, &match) == 0) {
            stats.followers[stats.count++] = (struct follower){server->id, last > match ? last - match : 0};
        }
    }
}

void raft_stats__update(struct raft_node *node)
{
    const uint64_t leader = node__leader_id(node);
    pthread_mutex_lock(&stats.lock);
    if (leader != 0 && leader != stats.leader) {
        stats.leader_changes += stats.leader != 0;
        stats.leader = leader;
    }
    stats.count = 0;
    if (node->raft.state == RAFT_LEADER) {
        note_followers(&node->raft);
    }
    pthread_mutex_unlock(&stats.lock);
}

uint64_t raft_stats_leader_changes(void)
{
    pthread_mutex_lock(&stats.lock);
    const uint64_t changes = stats.leader_changes;
    pthread_mutex_unlock(&stats.lock);
    return changes;
}

bool raft_stats_lag(uint64_t member, uint64_t *entries)
{
    bool found = false;
    pthread_mutex_lock(&stats.lock);
    for (size_t i = 0; i < stats.count && !found; i++) {
        found = stats.followers[i].id == member;
        *entries = stats.followers[i].lag;
    }
    pthread_mutex_unlock(&stats.lock);
    return found;
}
