/* The limits of projects (their `limits.*` keys), and how much of them instances, volumes and networks use. All
 * functions run inside transactions on the leader. */
#ifndef COVEY_SERVER_BASE_QUOTA_H
#define COVEY_SERVER_BASE_QUOTA_H

#include "server/model/instances/instance_type.h"
#include "settings.h"

enum quota {
    QUOTA_INSTANCES,
    QUOTA_CONTAINERS,
    QUOTA_VIRTUAL_MACHINES,
    QUOTA_NETWORKS,
    QUOTA_CPU,    /* this and the following ones are sums of the instances' limits */
    QUOTA_MEMORY, /* bytes */
    QUOTA_PROCESSES,
    QUOTA_DISK, /* bytes, including custom volumes and saved state */
    QUOTAS,
};
enum { QUOTA_NONE = -1 }; /* no limit */

/* This instance key marks the copy that a failover left on a lost member. The copy counts only once it has been
 * started. Users cannot set the key. On a custom volume it is hidden, and names the row of such an instance. The
 * volume counts once that instance counts or is deleted, or the volume's configuration is changed, and while an
 * instance that counts attaches it. */
#define QUOTA_LEFT "volatile.replica.left"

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
    const char *name;
    int64_t pool_before, pool_after;      /* row IDs; `pool_before` is 0 if the project does not count the volume yet */
    const char *size_before, *size_after; /* NULL when they are not set */
};
int quota_check_volume(struct sql *sql, int64_t project, const struct quota_volume_claim *claim, struct error *err);
/* The same for the saved state of a virtual machine, whose root disk is in `pool`. */
int quota_admit_state(struct sql *sql, int64_t project, int64_t pool, int64_t bytes, struct error *err);
/* Checks that every total of the project is within its limit. Runs after a change, in its transaction. */
int quota_check(struct sql *sql, int64_t project, const char *change, struct error *err);
/* INVALID_ARGUMENT when the instance lacks a limit that its project requires. Totals are not compared. */
int quota_check_instance_limits(struct sql *sql, int64_t project, const char *name, enum instance_type type,
                                const struct spec *expanded, struct error *err);
/* Returns how many bytes of limits.disk are left for another image, or QUOTA_NONE without a limit. */
int quota_left(struct sql *sql, int64_t project, int64_t *bytes, struct error *err);

#endif
