/* Refuses a move, a copy or a restore to a given member and pool if its data certainly does not fit there. What is not
 * known in time refuses nothing. On the leader, outside transactions; blocks for a few seconds at most. */
#ifndef COVEY_SERVER_POOLS_COPY_SPACE_H
#define COVEY_SERVER_POOLS_COPY_SPACE_H

#include "proto/core/core.h"

struct copied_data {
    uint64_t member; /* that has the source */
    const char *id;  /* of a root, a custom volume or a snapshot on disk */
    bool is_disk;
    int64_t from_pool, to_pool;
    int64_t instance, volume; /* the row whose snapshots are copied too, or 0 */
};

struct pool_need {
    const char *pool; /* several may name the same one */
    int64_t bytes;
};

/* Both fail with FAILED_PRECONDITION. The first measures the sources as they are now. */
int copy_space_check(const struct copied_data *data, size_t count, uint64_t member, struct arena *arena,
                     struct error *err);
int copy_space_check_needs(const struct pool_need *needs, size_t count, uint64_t member, struct arena *arena,
                           struct error *err);

/* Whether the snapshots that a restore creates in this pool share their data. True if that is not known. */
bool copy_space_pool_clones(const char *pool, uint64_t member, struct arena *arena);

#endif
