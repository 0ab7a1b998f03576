/* The custom volumes that a copy, an import or a migration creates for an instance, in place of those of its original.
 * Their rows are inserted by the write that completes the instance. Until then, only volume_copies records them, under
 * the instance's UUID, so they are given up and removed together with its new root.
 *
 *   1. With the request: new_volumes_add() and new_volumes_choose_name() for each volume, and new_volumes_attach().
 *      Once the member is chosen, new_volumes_admit().
 *   2. In the operation: new_volumes_add() with the chosen names, and new_volume_begin() for each volume. The caller
 *      gives its transfer a source outside this cluster and the snapshots. new_volumes_record() follows in a write.
 *   3. new_volumes_run().
 *   4. new_volumes_store(), and then new_volumes_finish().
 *
 * On the leader. Functions with `sql` run inside a transaction. All memory belongs to the set's arena. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_NEW_VOLUMES_H
#define COVEY_SERVER_SERVICES_VOLUMES_NEW_VOLUMES_H

#include "task.h"

struct volume_map;

struct new_volume {
    /* The original as its instance's disks name it: `pool`, `name`, `description`, `config`, `block` and `iso`. Its
     * `id` is 0 outside this cluster, and then nothing else is used. */
    struct volume former;
    const char *pool;
    const char *device; /* set by new_volumes_choose_name() */
    /* The caller may set `name`. In this cluster, it may also set `snapshot` and `volume_only`, and for a refresh
     * `refreshed`, `replace` and `exclude_older`. */
    Covey__Internal__V1__VolumeTask request;
    const struct volume_snapshot *snapshots; /* optional, for new_volumes_admit() */
    size_t snapshot_count;
    struct volume_task task; /* has the transfer, and `row` after new_volumes_store() */
};

struct new_volumes {
    /* The caller sets these, and zeroes the rest. */
    struct arena *arena;
    const char *project, *instance; /* that gets the volumes */
    bool from_backup;

    struct new_volume **items;
    size_t count;
};

/* Appends a volume in `pool`. It gets the settings of `former` that this pool supports. */
int new_volumes_add(struct sql *sql, struct new_volumes *set, const struct volume *former, const char *pool,
                    struct new_volume **out, struct error *err);
/* Names the volume INSTANCE-DEVICE, or with `prefers_former` like its original. A name that any member has in that pool
 * and project, or that a disk refers to, is avoided: INSTANCE-DEVICE is then used, with a number if necessary. */
int new_volumes_choose_name(struct sql *sql, const struct new_volumes *set, struct new_volume *volume,
                            const char *device, bool prefers_former, struct error *err);

/* Whether the disk names the pool and the volume. Pure. */
bool disk_names_volume(const struct device_settings *disk, const struct volume *volume);
/* Adds `disk` to `own`, changed to attach the new volume. It keeps its subpath. Pure. */
void new_volume_attach(const struct new_volume *volume, const struct device_settings *disk, struct device_set *own,
                       struct arena *arena);
/* Does so for all disks in `expanded` that name an original, so those of profiles are overridden. Pure. */
void new_volumes_attach(const struct new_volumes *set, const struct device_set *expanded, struct device_set *own);
/* Returns `count` volumes with only a pool and a name, for admission.followers and volumes_other_devices(). Pure. */
const struct volume *new_volumes_list(const struct new_volumes *set);

/* Admits each volume on `member`. `how` has `caller`, `strict` and `targeted`. With `is_write`, their sizes are also
 * checked together; no row remains. */
int new_volumes_admit(struct sql *sql, const struct new_volumes *set, uint64_t member, struct volume_admission how,
                      bool is_write, struct error *err);

/* Starts an attempt: sets the destination of volume->task.transfer, and its source and snapshots if it is in this
 * cluster. `root` is the transfer of the instance's root, with its destination. A transaction may repeat this. */
int new_volume_begin(struct sql *sql, const struct new_volumes *set, struct new_volume *volume,
                     const struct transfer *root, struct error *err);
/* Inside a write: admits the snapshots that another server offers, and records what will be created. Call it after
 * transfer_give_up() or root_transfer_begin() for the root, which give up the volumes of earlier attempts too. */
int new_volumes_record(struct sql *sql, const struct new_volumes *set, struct error *err);
/* Runs the transfers in order. Blocks. */
int new_volumes_run(const struct new_volumes *set, struct error *err);
/* The same for one volume. */
int new_volume_run(struct new_volume *volume, struct error *err);

/* Inside the write that completes the instance, before its other records are given up: admits the volumes again,
 * inserts them with their snapshots, and adds those with a former ID to `map`, which may be NULL. */
int new_volumes_store(struct sql *sql, const struct new_volumes *set, struct volume_map *map, struct error *err);
/* After that: binds the disks that name the new volumes, for disks_store(). Pure. */
void new_volumes_bind(const struct new_volumes *set, struct device_set *devices);
/* Or adds the volumes that have a former ID to a map. Pure. */
void new_volumes_map(const struct new_volumes *set, struct volume_map *map);
/* After that write: describes the volumes for recovery, and links them. Blocks. */
void new_volumes_finish(const struct new_volumes *set);

#endif
