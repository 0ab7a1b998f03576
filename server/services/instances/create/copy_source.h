/* An instance or a snapshot in this cluster, as the source of a copy, a refresh or a migration to another server. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_COPY_SOURCE_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_COPY_SOURCE_H

#include "server/services/instances/read/snapshots.h"

struct transfer;

struct copy_source {
    struct instance *instance;
    struct snapshot *snapshot; /* NULL: the instance itself is copied */
    struct snapshot *others;   /* the snapshots that are copied with the instance */
    size_t other_count;
    Covey__Internal__V1__InstanceSpec *spec; /* of `instance`; set by copy_source_open() */

    /* Only while a new instance is planned. */
    struct spec expanded; /* of the instance or the snapshot, with the bindings of its disks */
    int64_t *contents;    /* for each of a snapshot's devices: the snapshot of its volume, or 0 */
    char **profiles;
    size_t profile_count;
    struct device_set kept_disks; /* the copy's disks that keep their bindings */
    const char **notes;           /* about the volumes */
    size_t note_count;
};

/* Inside a transaction. `project` is used if the source names none. */
int copy_source_load(struct sql *sql, const char *project, const Covey__V1__InstanceSource *source, struct arena *arena,
                     struct copy_source *out, struct error *err);
/* Inside a write: keeps the source from being deleted while the operation runs. `kind` is that of its claim. */
int copy_source_keep(struct sql *sql, const char *operation, enum job_kind kind, const struct copy_source *from,
                     struct error *err);
/* Inside a transaction: loads the instance and snapshot that the operation keeps, whatever their names are by now. If
 * it keeps none, this is copy_source_load(). */
int copy_source_load_kept(struct sql *sql, struct op *op, const char *project, const Covey__V1__InstanceSource *source,
                          struct copy_source *out, struct error *err);
/* Adds a claim on the source's instance, so that it is neither moved nor restored. Leaves a source that cannot be
 * copied to copy_source_open(), whose callers clean up after a failure. Blocks. */
int copy_source_add_claim(struct job_request *request, enum job_kind kind, const char *project,
                          const Covey__V1__InstanceSource *source, struct op *op, struct error *err);
/* When `job` has begun with that claim: loads the source, and makes it the source of the transfer. Blocks. */
int copy_source_open(struct transfer *transfer, const char *project, const Covey__V1__InstanceSource *source,
                     const struct job *job, struct copy_source *out, struct error *err);
/* Adds the source's configuration and devices to `own`, without the volatile keys. Returns its base image, or "". */
const char *copy_source_settings(const struct spec *source, struct spec *own, struct arena *arena);
/* Inside a write: copies the settings of the source's root volume and snapshot volumes to those of the instance. */
int copy_source_volume_settings(struct sql *sql, const struct copy_source *from, int64_t instance, struct error *err);
/* While a new instance is planned: adds a note, which it borrows, to the operation's metadata. */
void copy_source_note(struct copy_source *from, const char *note, struct arena *arena);

#endif
