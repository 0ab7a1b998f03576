/* What decides whether a copy fits: the data of its source, and how its pool stores that. Any thread; blocks on the
 * disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_COPY_SPACE_H
#define COVEY_SERVER_AGENT_STORAGE_COPY_SPACE_H

#include "pools.h"
#include "server/model/storage/copy_sharing.h"

/* The bytes that a copy writes at least. `ids` are the snapshots, from the oldest on, and then the root, custom volume
 * or snapshot that they come with. Leaves out what cannot be read, or not within `ms`. */
int64_t copy_space__measure(const struct pool *pool, char *const *ids, size_t count, enum copy_sharing sharing,
                            int64_t ms);
/* Whether the pool has cached streams, which free their space soon, and to which a copy may be a difference. */
bool copy_space__has_streams(const struct pool *pool);
/* Whether the pool may store data in less space than its size. */
bool copy_space__compresses(const struct pool *pool);

#endif
