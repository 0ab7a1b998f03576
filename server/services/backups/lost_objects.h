/* A restore in place cannot replace the data of an offline member. It gives those objects up instead, and creates them
 * again on another member, in one transaction. Giving up needs leases, so server/ha/replicas supplies the steps. */
#ifndef COVEY_SERVER_BACKUPS_LOST_OBJECTS_H
#define COVEY_SERVER_BACKUPS_LOST_OBJECTS_H

#include "server/services/instances/instance.h"
#include "server/services/volumes/volumes.h"

struct sentences {
    const char **items;
    size_t count;
};
static inline void sentences_add(struct sentences *list, const char *text, struct arena *arena)
{
    list->items = arena_grow(arena, list->items, list->count, sizeof(void *));
    list->items[list->count++] = text;
}

struct lost_objects { /* everything lives in `arena` */
    struct arena *arena;
    uint64_t member; /* 0 if there are no such objects */
    const char *member_name;
    const struct instance *instance; /* or NULL */
    struct volume *volumes;
    size_t volume_count;
    int64_t backup_ns;     /* the time of the backup that replaces them, or 0 */
    int64_t backup_volume; /* for `keep_replicas`: the volume that is restored without the instance, or 0 */
    bool host_is_off;
    const struct caller *requestor;

    /* The steps set the rest. */
    bool is_fenced; /* until then, a write is a trial that the caller must roll back */
    bool uses_shared_pool;
    struct sentences notes; /* the consequences, without final periods */
};

struct give_up_steps {
    /* Inside a write: checks that the objects may be given up, and replaces them by their `-lost` copies. */
    int (*write)(struct sql *sql, struct lost_objects *lost, struct error *err);
    /* After a trial: claims the objects, and waits until no lease lets them run. The caller ends the job. Blocks. */
    int (*fence)(struct lost_objects *lost, struct job **job, struct error *err);
    /* Inside a write, for an instance that stays: its replicas that have more than the backup become `-lost` copies. */
    int (*keep_replicas)(struct sql *sql, struct lost_objects *lost, struct error *err);
};
void recovery_gives_up_with(const struct give_up_steps *steps); /* at startup; `steps` must be static */

#endif
