/* What decides whether a copy fits: the data of its source, and how its pool stores that. Any thread; blocks on the
 * disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_COPY_SPACE_H
#define COVEY_SERVER_AGENT_STORAGE_COPY_SPACE_H

#include "pools.h"

/* The bytes that a copy of the files of a root, a custom volume or a snapshot writes. Returns only a part if that takes
 * longer than `ms`, or if the volume cannot be read. */
int64_t copy_space__measure(const struct pool *pool, const char *id, int64_t ms);
/* Whether the pool may store data in less space than its size. */
bool copy_space__compresses(const struct pool *pool);

#endif
