/* A `dir` pool with `dir.filesystem=xfs` is on an XFS that covey has created, where files can be cloned. Pure. */
#ifndef COVEY_SERVER_MODEL_XFS_POOLS_H
#define COVEY_SERVER_MODEL_XFS_POOLS_H

#include "covey/internal/v1/volume.pb-c.h"
#include "proto/core/core.h"

#define POOL_FILE_SYSTEM "dir.filesystem"
/* It begins with LXD's text. */
#define POOL_SIZE_NEEDS_XFS                                                                                            \
    "Invalid option \"size\"; a dir pool has a size only with " POOL_FILE_SYSTEM "=xfs, which creates a loop file"

static inline bool pool_is_xfs(const Covey__Internal__V1__PoolSpec *pool)
{
    for (size_t i = 0; pool != NULL && i < pool->n_config; i++) {
        if (str_eq(pool->config[i]->key, POOL_FILE_SYSTEM)) {
            return str_eq(pool->driver, "dir") && str_eq(pool->config[i]->value, "xfs");
        }
    }
    return false;
}

#endif
