/* What volume_sizes.c, which answers requests, shares with size_survey.c, the thread that measures a pool. */
#ifndef COVEY_SERVER_AGENT_STORAGE_SIZE_TABLE_H
#define COVEY_SERVER_AGENT_STORAGE_SIZE_TABLE_H

#include "server/agent/storage/drivers/drivers.h"
#include "server/agent/system/threads.h"
#include "size_rules.h"

#include <uthash.h>

/* All times are monotonic. A size is -1 if it is unknown. */
struct size_figure {
    int64_t bytes, taken_ms;
};

struct size_job {
    char *path;
    struct tree_size *tree;    /* NULL while the driver counts */
    struct volume_count count; /* the driver's */
    bool wants_latest;         /* a short count is followed by a walk, which sees the writes of the last seconds too */
    int64_t spent_us;          /* protected by the lock; the other fields belong to the thread */
    struct sized_volume *volume;
    struct size_job *prev, *next;
};

struct sized_volume {
    char *id;
    size_t kind;
    struct size_figure counted;  /* by the file system, as quotas do */
    struct size_figure measured; /* by a job */
    struct size_figure reported; /* by the driver's volume_sizes */
    int64_t disk_bytes;          /* as old as `counted` */
    bool shared;
    bool is_local, is_reported; /* the last scan or report had it */
    int64_t used_ms;            /* when it was last in use, or 0 */
    uint64_t identity;          /* changes when the volume is replaced */
    /* The last job, at its start. Before the first, begun_ms is when the volume was found. */
    bool is_measured;
    int64_t begun_ms, movement, cost_ms;
    uint64_t generation;
    struct size_job *job;
    UT_hash_handle hh;
};

/* What the next scan of a pool is asked for. */
struct size_wishes {
    bool everything; /* it looks at all volumes, and not only at `ids` */
    bool missing;    /* the roots and custom volumes without a size are wanted */
    bool all;        /* all sizes are wanted */
    json_t *ids;     /* an object whose keys are the wanted volumes, or NULL */
};

struct sized_pool {
    char *name;
    struct arena arena; /* has `spec` */
    const PoolSpec *spec;
    struct sized_volume *volumes; /* only the thread adds and removes them */
    struct size_job *jobs;        /* in the order of their turns */
    struct size_wishes wishes;
    uint64_t requested, scanned; /* the numbers of wishes */
    int64_t scan_requested_ms;   /* of everything, or 0 */
    int64_t scan_cost_ms;        /* the CPU time of that scan */
    int64_t next_report_ms;
    int64_t used_bytes, movement; /* of its file system: at the last scan, and the sum of all differences */
    bool shares_data;
    bool has_thread, is_forgotten;
    struct sized_pool *next;
};

struct volume_sizes {
    struct waitable_lock lock; /* protects everything in this file; never held while a disk is read */
    struct sized_pool *pools;  /* they last as long as the host */
    struct size_budget budget;
};

/* ---- size_survey.c ---- */
/* The thread of a struct sized_pool. It ends when nothing is left to do. */
void size_survey__run(struct host *host, void *pool);
/* Whether the volumes of this driver may have to be measured file by file. */
bool size_survey__has_jobs(const struct storage_driver *driver);
/* These need the lock. The first also needs that no other thread measures the pool. */
void size_survey__clear(struct sized_pool *pool);
/* Whether the job is short so far, and the budget lets it continue. */
bool size_survey__ends_soon(const struct volume_sizes *sizes, const struct size_job *job);

#endif
