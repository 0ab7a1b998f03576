/* Lets a test decide when the leader may change. On a loaded machine a thread can stall for longer than the election
 * timeout, so a test that relies on its leader suspends elections and allows them only where it expects one. */
#ifndef COVEY_TESTS_UNIT_STORAGE_ELECTIONS_H
#define COVEY_TESTS_UNIT_STORAGE_ELECTIONS_H

#include "storage/raft_node_private.h"

#include <semaphore.h>

enum { ELECTIONS_SUSPENDED_TIMEOUT_MS = 60000 };

struct elections_request {
    struct raft_node *node;
    bool allowed;
    sem_t done;
};

static inline void elections_apply(void *ud)
{
    struct elections_request *request = ud;
    raft_set_election_timeout(&request->node->raft,
                              request->allowed ? RAFT_ELECTION_TIMEOUT_MS : ELECTIONS_SUSPENDED_TIMEOUT_MS);
    node__status_update(request->node);
    sem_post(&request->done);
}

/* While elections are not allowed, the node neither starts one nor steps down. Leadership transfers still work. Blocks
 * until the node's loop has applied the setting. A NULL node is ignored. */
static inline void elections_allow(struct raft_node *node, bool allowed)
{
    if (node == NULL) {
        return;
    }
    struct elections_request request = {.node = node, .allowed = allowed};
    sem_init(&request.done, 0, 0);
    raft_node_post(node, elections_apply, &request);
    while (sem_wait(&request.done) != 0) {
    }
    sem_destroy(&request.done);
}

/* Returns the leader if it is ready, is among the nodes, and all of them follow it in the same term; otherwise 0. */
static inline uint64_t elections_winner(struct raft_node *const nodes[], size_t count)
{
    uint64_t leader = 0, term = 0;
    bool agreed = true, ready = false;
    for (size_t i = 0; i < count; i++) {
        struct raft_node_status status;
        if (nodes[i] == NULL || raft_node_status(nodes[i], &status, ERROR_IGNORED) != STATUS_OK) {
            continue;
        }
        if (leader == 0) {
            leader = status.leader_id;
            term = status.term;
        }
        agreed = agreed && leader != 0 && status.leader_id == leader && status.term == term;
        ready = ready || status.leader;
        raft_node_status_free(&status);
    }
    return agreed && ready ? leader : 0;
}

/* If the nodes agree on a leader, suspends their elections and returns that leader. Otherwise returns 0, and the
 * caller tries again. NULL nodes are ignored. */
static inline uint64_t elections_settle(struct raft_node *const nodes[], size_t count)
{
    if (elections_winner(nodes, count) == 0) {
        return 0;
    }
    for (size_t i = 0; i < count; i++) {
        elections_allow(nodes[i], false);
    }
    uint64_t leader = elections_winner(nodes, count); /* an election may have begun in between */
    for (size_t i = 0; leader == 0 && i < count; i++) {
        elections_allow(nodes[i], true);
    }
    return leader;
}

#endif
