/* An instance descends from each of its replicas, so an update may replace any of them. Whenever the instance continues
 * from another copy, the replicas that have more than this copy therefore become `-lost` instances in the same write,
 * with their volumes and snapshots. Their members need not be online. Inside transactions. */
#ifndef COVEY_SERVER_REPLICAS_LOST_REPLICAS_H
#define COVEY_SERVER_REPLICAS_LOST_REPLICAS_H

#include "followers.h"
#include "server/services/volumes/replica_rows.h"

struct lost_replicas {
    struct arena *arena;
    const struct instance *instance;
    /* The copy from which it continues; set one of these. With neither, all replicas are kept. */
    const struct replica *chosen;
    const char *lineage;

    struct replica *roots; /* lost_replicas_find() sets the rest */
    size_t count;
    struct replica *rows; /* all of the instance */
    size_t row_count;
    struct replica_parts parts;
};

/* Only reads. Call it before the instance or its volumes are changed. */
int lost_replicas_find(struct sql *sql, struct lost_replicas *lost, struct error *err);
/* Creates the `-lost` instances. Call it before the rows of snapshots are deleted or orphans are dropped. */
int lost_replicas_keep(struct sql *sql, const struct lost_replicas *lost, struct error *err);
/* Both steps, for an instance that continues from a copy with this lineage. Then begins its new history. */
int lost_replicas_continue(struct sql *sql, const struct instance *instance, const char *from, struct arena *arena,
                           struct error *err);
/* Records that the `-lost` instance has what was a replica of `instance`. `date_ns` is 0 if it is unknown. */
int lost_replica_record(struct sql *sql, int64_t lost, int64_t instance, int64_t date_ns, struct error *err);

#endif
