/* Asks members for the sizes of single volumes, which they measure in the background. On the leader, outside
 * transactions. A size that is not known in time stays unknown, and nothing fails. */
#ifndef COVEY_SERVER_POOLS_SIZES_H
#define COVEY_SERVER_POOLS_SIZES_H

#include "covey/v1/storage.pb-c.h"
#include "proto/core/core.h"

struct wanted_size {
    uint64_t member;
    const char *id; /* of a root, a custom volume or a snapshot on disk */
    bool is_disk;   /* it is a machine's root, or a block volume */
    /* The results. */
    int64_t bytes; /* -1 if unknown */
    int64_t age_s; /* 0 within a minute */
};

enum size_urgency {
    SIZES_RECENT,  /* for lists: what the members have, within a fraction of a second */
    SIZES_CURRENT, /* they measure small volumes first */
};
void pool_sizes_ask(struct wanted_size *sizes, size_t count, enum size_urgency urgency, struct arena *arena);

#endif
