/* The value of limits.memory.swap. Pure. */
#ifndef COVEY_SERVER_MODEL_SWAP_LIMIT_H
#define COVEY_SERVER_MODEL_SWAP_LIMIT_H

#include "proto/core/core.h"

struct swap_limit {
    bool allowed;
    int64_t bytes; /* in addition to limits.memory; 0 if the value is no size */
};

/* Accepts a boolean, a size with a unit, or NULL for the default. Returns 0, or -1 if the value is invalid. */
int swap_limit_parse(const char *value, struct swap_limit *out);

#endif
