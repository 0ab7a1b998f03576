/* Limits of projects (`limits.*` of their configuration), and what instances, volumes and networks use of them. All
 * functions run inside transactions on the leader. */
#ifndef COVEY_SERVER_BASE_QUOTA_H
#define COVEY_SERVER_BASE_QUOTA_H

#include "settings.h"

enum quota {
    QUOTA_INSTANCES,
    QUOTA_CONTAINERS,
    QUOTA_VIRTUAL_MACHINES,
    QUOTA_NETWORKS,
    QUOTA_CPU,    /* from here on: the sum of what its instances are limited to */
    QUOTA_MEMORY, /* bytes */
    QUOTA_PROCESSES,
    QUOTA_DISK, /* bytes, of custom volumes too */
    QUOTAS,
};
enum { QUOTA_NONE = -1 }; /* no limit */

/* Of an instance's configuration: it is what a lost member held, and counts when it has been started. Never a user's word. */
#define QUOTA_LEFT "volatile.replica.left"

/* "limits.cpu"; quota_of: QUOTAS for other keys. */
const char *quota_key(enum quota quota);
enum quota quota_of(const char *key);
/* The number that a value of such a key means; -1 for none. */
int quota_parse(enum quota quota, const char *value, int64_t *out);
int quota_limit(struct sql *sql, int64_t project, enum quota quota, int64_t *limit, struct error *err);
/* `complete`: INVALID_ARGUMENT names an instance or volume without a limit of its own (0 is no limit); else these count
 * as nothing. */
int quota_used(struct sql *sql, int64_t project, enum quota quota, bool complete, int64_t *used, struct error *err);

/* One instance that enters a project or changes in it. The settings are expanded. */
struct quota_claim {
    const char *name;
    const struct spec *before; /* NULL: the project does not count it yet */
    const struct spec *after;
    const struct spec *accepted; /* a limit of 0 that is here too is accepted; NULL: none is */
};
/* Before the rows change: whether the project's limits allow all claims together. Only changed values are checked, and
 * totals only when they grow, so a project that is over a limit can be used and brought below it. `change` is for the
 * error: "instance update" … (NULL: none). */
int quota_admit(struct sql *sql, int64_t project, const struct quota_claim *claims, size_t count, const char *change,
                struct error *err);
/* The same for one custom volume, also before its rows change. Sizes are NULL when they are not set. */
int quota_check_volume(struct sql *sql, int64_t project, const char *name, bool is_new, const char *size_before,
                       const char *size_after, struct error *err);
/* After a change, in its transaction: whether every total of the project is within its limit. */
int quota_check(struct sql *sql, int64_t project, const char *change, struct error *err);
/* INVALID_ARGUMENT when the instance lacks a limit that its project requires. Totals are not compared. */
int quota_check_instance_limits(struct sql *sql, int64_t project, const char *name, const struct spec *expanded,
                                struct error *err);
/* Bytes of limits.disk that instances, volumes and images leave for another image; QUOTA_NONE: any number. */
int quota_left(struct sql *sql, int64_t project, int64_t *bytes, struct error *err);

#endif
