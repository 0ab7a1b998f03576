/* The limits of projects (their `limits.*` keys), and how much of them instances, volumes and networks use. All
 * functions run inside transactions on the leader. */
#ifndef COVEY_SERVER_BASE_QUOTA_H
#define COVEY_SERVER_BASE_QUOTA_H

#include "server/model/instances/instance_type.h"
#include "settings.h"
#include "storage/db.h"

enum quota {
    QUOTA_INSTANCES,
    QUOTA_CONTAINERS,
    QUOTA_VIRTUAL_MACHINES,
    QUOTA_NETWORKS,
    QUOTA_CPU,    /* this and the following ones are sums of the instances' limits */
    QUOTA_MEMORY, /* bytes */
    QUOTA_PROCESSES,
    QUOTA_DISK, /* bytes; see disk_usage.h */
    QUOTAS,
};
enum { QUOTA_NONE = -1 }; /* no limit */

/* This instance key marks the copy that a failover left on a lost member. The copy counts only once it has been
 * started. Users cannot set the key. On a custom volume it is hidden, and names the row of such an instance. The
 * volume counts once that instance counts or is deleted, or the volume's configuration is changed, and while an
 * instance that counts attaches it. A strict disk quota counts both from the start. */
#define QUOTA_LEFT "volatile.replica.left"

/* For queries of an instance `i`: whether it counts, and the expanded value of a key. */
#define QUOTA_SQL_COUNTS                                                                                               \
    "i.phase <> " SQL_PHASE_DELETING                                                                                   \
    " AND NOT EXISTS (SELECT 1 FROM instances_config WHERE instance_id = i.id AND key = '" QUOTA_LEFT "')"
#define QUOTA_SQL_SETTING(key)                                                                                         \
    "coalesce((SELECT value FROM instances_config WHERE instance_id = i.id AND key = " key "), (SELECT c.value"        \
    " FROM instances_profiles p JOIN profiles_config c ON c.profile_id = p.profile_id AND c.key = " key                \
    " WHERE p.instance_id = i.id ORDER BY p.apply_order DESC LIMIT 1))"

/* Convert between a quota and its key, such as "limits.cpu". quota_of() returns QUOTAS for any other key. */
const char *quota_key(enum quota quota);
enum quota quota_of(const char *key);
/* limits.disk.pool.POOL is a QUOTA_DISK for one pool. Returns POOL, or NULL for any other key. */
#define QUOTA_POOL_PREFIX "limits.disk.pool."
const char *quota_pool_of(const char *key);
/* Parses the value of such a key. Returns -1 if it is invalid. */
int quota_parse(enum quota quota, const char *value, int64_t *out);
int quota_limit(struct sql *sql, int64_t project, enum quota quota, int64_t *limit, struct error *err);
/* With `complete`, an instance or volume without a limit (or with 0) is an INVALID_ARGUMENT error that names it.
 * Otherwise such objects count as 0. */
int quota_used(struct sql *sql, int64_t project, enum quota quota, bool complete, int64_t *used, struct error *err);
/* The same for the disk space in one pool. */
int quota_used_in_pool(struct sql *sql, int64_t project, const char *pool, bool complete, int64_t *used,
                       struct error *err);
/* Whether limits.disk or the pool's own limit applies to the project's volumes in this pool. */
int quota_limits_pool(struct sql *sql, int64_t project, int64_t pool, bool *limited, struct error *err);

/* One instance that enters a project or changes in it. The settings are expanded. */
struct quota_claim {
    int64_t id; /* 0 for a new instance */
    const char *name;
    enum instance_type type;
    const struct spec *before; /* NULL: the project does not count it yet */
    const struct spec *after;
    const struct spec *accepted; /* a limit of 0 is accepted if this has it too; may be NULL */
};
/* Checks, before the rows change, that the project's limits allow all claims together. Only changed values are checked,
 * and totals only when they grow, so a project that is over a limit can be used and brought below it. `change`, such as
 * "instance update", goes into the error and may be NULL. */
int quota_admit(struct sql *sql, int64_t project, const struct quota_claim *claims, size_t count, const char *change,
                struct error *err);
/* The same for one custom volume, also before its rows change. */
struct quota_volume_claim {
    int64_t id; /* 0 for a new volume */
    const char *name;
    int64_t pool_before, pool_after; /* row IDs; `pool_before` is 0 if the project does not count the volume yet */
    const struct settings *before, *after; /* `before` is empty then */
};
int quota_check_volume(struct sql *sql, int64_t project, const struct quota_volume_claim *claim, struct error *err);
/* The same for the saved state of a virtual machine, whose root disk is in `pool`. */
int quota_admit_state(struct sql *sql, int64_t project, int64_t pool, int64_t bytes, struct error *err);
/* Checks that every total of the project is within its limit. Runs after a change, in its transaction. */
int quota_check(struct sql *sql, int64_t project, const char *change, struct error *err);
/* INVALID_ARGUMENT when the instance lacks a limit that its project requires. Totals are not compared. */
int quota_check_instance_limits(struct sql *sql, int64_t project, const char *name, enum instance_type type,
                                const struct spec *expanded, struct error *err);

/* A write that stores data whose amount was not known when its request was admitted. */
struct quota_write {
    const char *project;
    const char *change; /* for errors */
    db_write_fn fn;
    void *ud;
    bool is_scheduled; /* it goes on if the project is over its quota already */
};
/* A db_write_fn whose `ud` is a struct quota_write. Fails if the write raises a strict disk quota beyond its limit. */
int quota_write(struct sql *sql, void *ud, struct buf *result, struct error *err);

/* Returns the bytes that are left for a file on its way to `pool`, or QUOTA_NONE. Without limits.disk, they are what
 * the strict limits of all pools leave together. `pool` is empty if it is not known. */
int quota_left_for_pool(struct sql *sql, int64_t project, const char *pool, int64_t *bytes, struct error *err);
/* The same for another image. */
int quota_left(struct sql *sql, int64_t project, int64_t *bytes, struct error *err);
/* Returns the smallest strict limit on the project's disks in this pool, or 0 without one. */
int quota_of_pool(struct sql *sql, int64_t project, int64_t pool, int64_t *bytes, struct error *err);

#endif
