/* Instances that are copies of another one, or of a snapshot, anywhere in the cluster. */
#ifndef COVEY_SERVER_INSTANCES_COPY_SOURCE_H
#define COVEY_SERVER_INSTANCES_COPY_SOURCE_H

#include "snapshots.h"

struct copy_source { /* what is copied; texts in arena */
    struct instance *instance;
    struct snapshot *snapshot; /* NULL = the instance as it is */
    struct snapshot *others;   /* those that go with it; none when a snapshot is copied */
    size_t other_count;
};

/* Inside of a transaction. `project` is the new instance's. */
int copy_source_load(struct sql *sql, const char *project, const Covey__V1__InstanceSource *source, struct arena *arena,
                     struct copy_source *out, struct error *err);
/* The names of its profiles. */
void copy_source_profiles(const struct copy_source *from, char ***names, size_t *count);
/* Its configuration and devices, without what belongs to the source alone. *base_image: in arena, "" = none. */
void copy_source_settings(const struct copy_source *from, struct spec *own, const char **base_image,
                          struct arena *arena);
/* Rows for the snapshots that come with it, being made by this operation. */
int copy_source_rows(struct sql *sql, const struct copy_source *from, int64_t instance, const char *operation,
                     struct error *err);
/* What was set for the volumes of the source, root and snapshots, is for those of the instance, too. */
int copy_source_volume_settings(struct sql *sql, const struct copy_source *from, int64_t instance, struct error *err);
/* They are there: the instance counts from now on. */
int copy_source_done(struct sql *sql, const struct instance *instance, struct error *err);

/* In the run: brings the snapshots to the new instance's member. *volume: what its root is to be made of, on that member. May be repeated. */
int copy_source_bring(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                      const Covey__V1__InstanceSource *source, Covey__Internal__V1__VolumeSpec **volume,
                      struct error *err);

#endif
