/* Binds the names in the record of an instance's snapshot to objects, and gives a loaded record their present names.
 * See server/services/snapshots/references.h. Everything here runs inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_SNAPSHOT_REFERENCES_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_SNAPSHOT_REFERENCES_H

#include "covey/v1/instance.pb-c.h"
#include "server/services/snapshots/references.h"

struct volume_map;

struct snapshot_reference {
    enum reference_kind kind;
    const char *label; /* the device of a volume or network; otherwise the recorded name */
    int64_t id;        /* 0 if the object is gone, or in a project that the instance cannot use */
    const char *name;  /* its present name; NULL without an ID */
    const char *pool;  /* likewise, of a volume */
    bool was_shared;   /* another instance attached the volume too */
};
struct snapshot_references {
    struct snapshot_reference *items;
    size_t count;
};

/* For the new row `snapshot`: resolves the names in its record. A volume is looked up only among those that the
 * instance attaches, because a record that arrives from elsewhere may name any volume of its own past. */
int references_store(struct sql *sql, int64_t snapshot, int64_t instance, const Covey__V1__InstanceSnapshot *record,
                     struct error *err);
/* Loads the references, and writes the present names into the record. A deleted object keeps its recorded name. */
int references_load(struct sql *sql, int64_t snapshot, Covey__V1__InstanceSnapshot *record, struct arena *arena,
                    struct snapshot_references *out, struct error *err);
/* NULL if there is none. Pure. */
const struct snapshot_reference *references_find(const struct snapshot_references *references, enum reference_kind kind,
                                                 const char *label);

/* ---- all snapshots of one instance ---- */

/* Applies the entries whose old volume has an ID. */
int references_map_volumes(struct sql *sql, int64_t instance, const struct volume_map *map, struct error *err);
/* For snapshots that were inserted before the instance's disks were bound: resolves their volumes now. */
int references_bind_disks(struct sql *sql, int64_t instance, struct error *err);
/* The same if the volumes have other names than in the records. The map's names count, and not its IDs. */
int references_bind_renamed_disks(struct sql *sql, int64_t instance, const struct volume_map *map, struct error *err);
/* For a copy, whose snapshots must not reach the original's other volumes: those that it does not attach are gone. */
int references_keep_attached(struct sql *sql, int64_t instance, struct error *err);
/* After a copy or move to another project: refers to that project's profiles, networks and ACLs of the same names. */
int references_enter_project(struct sql *sql, int64_t instance, struct error *err);
/* After the records have been given the instance's present profiles. */
int references_adopt_profiles(struct sql *sql, int64_t instance, struct error *err);

#endif
