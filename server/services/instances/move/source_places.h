/* The places in an instance's history that the pools of its members remember. They reveal a disk that has gone back to
 * an older state (docs/design/failover.md). The functions block, except for those that run inside a write. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_SOURCE_PLACES_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_SOURCE_PLACES_H

#include "covey/internal/v1/volume.pb-c.h"
#include "server/cluster/agents.h"
#include "server/services/instances/instance.h"

struct op;
struct replica;

struct replica_sources { /* the volumes from which a replica was taken */
    const char *ids;     /* " ID ID ", or SOURCES_PRESENT */
    bool is_marked;      /* their pools have recorded it */
};
#define SOURCES_PRESENT "*" /* whichever volumes the instance has */

/* Marks the volumes, before any replica gets `lineage`. A failure leaves the result unmarked. */
struct replica_sources source_places_write(struct agent_route route, const struct instance *instance,
                                           Covey__Internal__V1__VolumeSpec **volumes, size_t count, const char *lineage,
                                           struct arena *arena);
/* Inside a write: stores that with the replica whose root volume is `root`. */
int source_places_record(struct sql *sql, const char *root, struct replica_sources sources, struct error *err);

struct older_source {
    const char *place; /* that all volumes are known to have reached, or ""; NULL if they have all replicas' writes */
    const char *own;   /* the instance's lineage at the time of the search */
    /* The member lacks the source of a replica. That sets `place` only if the volume no longer follows the instance,
     * because whatever reads any other volume next reports its loss. */
    bool lacks_source;
};
/* Finds out whether a volume of the instance may lack writes of a replica. `op` is optional, and can cancel that. */
int source_places_find_older(struct op *op, int64_t instance, struct arena *arena, struct older_source *out,
                             struct error *err);
/* Refuses to discard the instance's replicas, or its data in them, while one may have writes that its member lacks. */
int source_places_guard_instance(int64_t instance, struct arena *arena, struct error *err);
/* The same for a custom volume; see server/services/volumes/guard.h. */
int source_places_guard_volume(int64_t volume, const char *project, struct arena *arena, struct error *err);
/* Writes the marks that an instance's replicas lack, while other evidence shows that its volumes are not older.
 * Otherwise sets *is_older. */
int source_places_catch_up(int64_t instance, struct arena *arena, bool *is_older, struct error *err);

/* The source of a move keeps its IDs as a replica, so an older disk has them too. This marks those volumes. */
void source_places_mark_kept(struct agent_route route, int64_t instance, Covey__Internal__V1__VolumeSpec **volumes,
                             size_t count, struct arena *arena);
/* DATA_LOSS if `copy`, a volume of the replica `root`, is such a volume in a state from before the move. */
int source_places_check_kept(struct agent_route route, const struct replica *root,
                             Covey__Internal__V1__VolumeSpec *copy, struct arena *arena, struct error *err);

struct known_place { /* the marks that some volumes are known to have had */
    const char *owner, *lineage;
    struct replica_sources sources;
};
/* Inside a write: stores them for the new instance `lost`, which has taken over the volumes of `instance`. */
int source_places_record_lost(struct sql *sql, const struct instance *instance, int64_t lost, struct arena *arena,
                              struct error *err);
/* DATA_LOSS if `volume` has an earlier mark now. */
int source_places_check(struct agent_route route, const struct known_place *place,
                        Covey__Internal__V1__VolumeSpec *volume, struct arena *arena, struct error *err);

#endif
