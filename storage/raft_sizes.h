/* The size of each entry in the in-memory log, because libraft only counts entries. An empty log is zero-initialized
 * with first = 1. */
#ifndef COVEY_STORAGE_RAFT_SIZES_H
#define COVEY_STORAGE_RAFT_SIZES_H

#include <stddef.h>
#include <stdint.h>

struct raft_sizes {
    uint32_t *bytes; /* ring */
    size_t front, count, cap;
    uint64_t first; /* index of the front */
    uint64_t total;
};

void raft_sizes_push(struct raft_sizes *sizes, size_t bytes);
uint32_t raft_sizes_at(const struct raft_sizes *sizes, uint64_t index); /* the entry must exist */
void raft_sizes_cut_back(struct raft_sizes *sizes, uint64_t index);     /* removes this entry and all later ones */
void raft_sizes_cut_front(struct raft_sizes *sizes, uint64_t first);    /* removes all earlier entries */

#endif
