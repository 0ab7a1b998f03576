/* The lineages of the backups that instances with replicas, and their replicated volumes, send to targets. See
 * docs/design/failover.md. These functions run inside transactions, and allocate in the given arena. */
#ifndef COVEY_SERVER_VOLUMES_BACKUP_PLACES_H
#define COVEY_SERVER_VOLUMES_BACKUP_PLACES_H

#include "backup_rows.h"
#include "server/model/storage/lineage.h"

/* For each instance and volume. An earlier backup compares as LINEAGE_UNKNOWN, like those of version 0.5. */
enum { BACKUP_PLACES_MAX = 32 };

/* Both are NULL if the backup has no record. */
struct backup_place {
    const char *lineage; /* orders it among the instance's other copies */
    /* It has all data of the replicas that this lineage contains. An update that was running when the backup began has
     * an earlier position, but may have read later; and a backup may lack volumes or snapshots. */
    const char *covered;
};

struct backup_place_key {
    int64_t instance;   /* whose history counts; with 0, the one that replicates the volume */
    int64_t volume;     /* 0 for a backup of the instance. A volume that was backed up with it has the same place. */
    int64_t created_ms; /* the time in the backup's key */
};
int backup_place_load(struct sql *sql, struct backup_place_key key, struct arena *arena, struct backup_place *out,
                      struct error *err);
/* Call this before the backup of an instance, or the separate one of a volume, reads any data. A repeated call keeps
 * the place, unless the instance has continued from another copy meanwhile. */
int backup_place_take(struct sql *sql, const struct backup *row, struct arena *arena, struct error *err);
/* The instance has not changed since the replica with this lineage, so its finished backups add nothing. */
int backup_places_rewind(struct sql *sql, int64_t instance, const char *lineage, struct error *err);

#endif
