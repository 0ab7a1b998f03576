/* The volumes that the database expects in a pool, for usage.c. Inside a transaction. */
#ifndef COVEY_SERVER_POOLS_USERS_H
#define COVEY_SERVER_POOLS_USERS_H

#include "covey/v1/space.pb-c.h"
#include "proto/rpc/rpc.h"
#include "storage/sql.h"

struct pool_user {
    Covey__V1__PoolUser shown; /* without a size */
    const char *id;            /* on disk; for an image, its fingerprint */
    uint64_t member;           /* 0 for an image */
    bool is_optional;          /* it may not exist, so it is shown only if its member has it */
    const char *origin_id;     /* the root or custom volume of which it is a replica, or NULL */
    uint64_t origin_member;
};

struct pool_users {
    struct pool_user *items; /* sorted by ID */
    size_t count;
};

/* Leaves out the projects that `caller` may not see, unless that is NULL. */
int pool_users_load(struct sql *sql, int64_t pool, const struct caller *caller, struct arena *arena,
                    struct pool_users *out, struct error *err);
/* With `is_image`, `id` is the name of an unpacked image, which begins with a part of its fingerprint. Returns NULL if
 * there is no such user. */
const struct pool_user *pool_users_find(const struct pool_users *users, const char *id, bool is_image);

#endif
