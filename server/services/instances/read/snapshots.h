/* The parts of snapshots that are specific to instances; server/services/snapshots has the rest. Everything that is
 * loaded lives in the given arena. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_SNAPSHOTS_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_SNAPSHOTS_H

#include "covey/v1/instance.rpc.h"
#include "server/services/instances/instance.h"
#include "server/services/snapshots/names.h"
#include "server/services/snapshots/snapshots.h"
#include "snapshot_references.h"

struct snapshot {
    int64_t id, instance_id, created_ns, expires_ns;
    int64_t source; /* the snapshot that it is being copied from, or 0 */
    const char *name, *volume;
    Covey__V1__InstanceSnapshot *was;      /* the instance at that time, with the present names of what it refers to */
    struct snapshot_references references; /* set by a load */
};

/* ---- snapshots.c: rows, inside a transaction ---- */
extern const struct snapshot_table instance_snapshot_table;

struct snapshot_filter { /* 0 and NULL match everything */
    int64_t id, instance;
    const char *name;
    const char *operation; /* that is creating the snapshot; "" selects complete ones */
};
/* Sorted by instance, then by creation. */
int snapshots_load(struct sql *sql, const struct snapshot_filter *filter, struct arena *arena, struct snapshot **out,
                   size_t *count, struct error *err);
/* Loads a complete snapshot, or returns NOT_FOUND. */
int snapshot_load(struct sql *sql, int64_t instance, const char *name, struct arena *arena, struct snapshot **out,
                  struct error *err);
/* `operation` is going to create the volume; "" if it exists. If snapshot->volume is NULL, a new ID is generated.
 * The names in the record are resolved as references_store() describes. */
int snapshot_insert(struct sql *sql, const struct snapshot *snapshot, const char *operation, struct error *err);
/* Makes all snapshots of an instance name the profiles that the instance has now. */
int snapshots_adopt_profiles(struct sql *sql, int64_t instance, struct arena *arena, struct error *err);
/* Deletes the rows and records their volumes for copies_remove(). `count` may be NULL. */
int snapshots_drop(struct sql *sql, const struct snapshot_filter *filter, int64_t *count, struct error *err);

/* ---- snapshots.c: messages ---- */
/* The expanded devices of a record. One from another server may have only the own ones. */
struct device_set snapshot_devices(const Covey__V1__InstanceSnapshot *record, struct arena *arena);
/* Returns the run under which the state of a stateful snapshot was saved, or NULL. */
const char *snapshot_run(const struct snapshot *snapshot);
Covey__V1__InstanceSnapshot *snapshot_show(const struct snapshot *snapshot, struct arena *arena);
/* The same for a response, in which a viewer of the project gets masks. */
Covey__V1__InstanceSnapshot *snapshot_show_to(const struct caller *caller, const char *project,
                                              const struct snapshot *snapshot, struct arena *arena);
char *snapshot_etag(const struct snapshot *snapshot, struct arena *arena);
char *snapshot_url(const char *project, const char *instance, const char *name, struct arena *arena);
Covey__Internal__V1__VolumeSpec *snapshot_volume(const char *volume, const Covey__Internal__V1__InstanceSpec *spec,
                                                 struct arena *arena);
/* For reading a user's snapshot: the agent's errors then have its name. */
Covey__Internal__V1__VolumeSpec *named_snapshot_volume(const char *volume, const char *name,
                                                       const Covey__Internal__V1__InstanceSpec *spec,
                                                       struct arena *arena);
Covey__Internal__V1__VolumeSpec *root_volume(const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena);
Api_Instances_ListInstanceSnapshots list_instance_snapshots;
Api_Instances_GetInstanceSnapshot get_instance_snapshot;

/* ---- snapshot_owner.c ---- */
struct snapshot_instance { /* the record of a struct snapshot_object */
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec; /* loaded with the volumes */
};
extern const struct snapshot_owner instance_snapshot_owner;
void instance_snapshots_bind(void);
/* Takes the snapshot that @startup asks for, as a step of `op`, after that has started and unlocked the instance. A
 * failure is logged. */
void snapshot_at_start(struct op *op, const struct instance *instance);

/* ---- snapshot_restore.c: PUT of an instance with `restore` ---- */
int instance_restore(struct rpc_call *call, const Covey__V1__UpdateInstanceRequest *request, Covey__V1__Operation **out,
                     struct error *err);
extern const struct op_kind snapshot_restore_kind;

/* ---- names.c: the host's links to volumes; for operations ---- */
/* Updates all links after the instance has been renamed or moved. */
void instance_names_follow(int64_t id);
/* Links one snapshot, at a cost that does not depend on the number of others. */
void instance_name_snapshot(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            const struct snapshot *snapshot, struct arena *arena);

#endif
