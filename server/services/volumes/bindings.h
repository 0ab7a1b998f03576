/* Binds each disk that attaches a custom volume to that volume's row. See docs/design/references.md.
 *
 * The table instances_disks has one row for each such disk among an instance's expanded devices. A loaded instance
 * carries these bindings in its own and its expanded devices, and copies of devices keep them. A binding holds only
 * while the disk's options name the pool and volume that they named when it was made, so a disk whose `source` is set
 * to another volume is input again. Functions with `sql` run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_BINDINGS_H
#define COVEY_SERVER_SERVICES_VOLUMES_BINDINGS_H

#include "server/core/base/settings.h"

struct disk_user;
struct volume;

/* Values of a binding other than a volume's row ID. */
enum {
    DISK_UNBOUND = 0, /* the disk is input, and means the volume that has its name now */
    DISK_GONE = -1,   /* its volume was deleted, and no namesake replaces it */
};

struct volume_ref {
    int64_t id; /* 0 for a volume of another server, and for one that has no row yet */
    const char *pool, *name;
};
struct volume_ref volume_ref_of(const struct volume *volume); /* borrows its names */

/* ---- single devices and sets, in memory ---- */

/* Returns the row ID or one of the values above. DISK_UNBOUND for NULL and for other devices. Pure. */
int64_t disk_volume(const struct device_settings *device);
/* Sets the binding and leaves the options. Ignores a device that attaches no volume. Pure. */
void disk_set_volume(struct device_settings *device, int64_t volume, struct arena *arena);
/* IDs decide if the disk and the volume both have one, and otherwise names. Pure. */
bool disk_attaches(const struct device_settings *device, struct volume_ref volume);
/* Gives a disk that attaches a volume the binding, `pool` and `source` of another. A subpath stays. The disk gets a new
 * list of options, because others may share the former one. Pure. */
void disk_redirect(struct device_settings *device, struct volume_ref to, struct arena *arena);
/* Binds the disk to a stored ID, and gives `pool` and `source` the volume's present names. A subpath stays. The disk
 * becomes DISK_GONE if there is no such row. */
int disk_follow_volume(struct sql *sql, struct device_settings *device, int64_t volume, struct arena *arena,
                       struct error *err);
/* Each unbound disk of `devices` takes the binding of the same device in `before`, if both name the same volume. For
 * the result of instance_expand(), which has the bindings of own devices only. Borrows from `before`. Pure. */
void disks_keep(struct device_set *devices, const struct device_set *before);
/* Returns the devices as they count for `there`, which is on another member or in another project. A disk is unbound
 * there if other instances share its volume or volumes.follow=false keeps it per member (own.h), unless its name would
 * lead to another instance's data (namesakes.h). All others stay bound. `devices` are some or all of those in
 * `expanded`. The result has its own list, and borrows the options. */
int disks_for_move(struct sql *sql, const struct disk_user *there, const struct spec *expanded,
                   const struct device_set *devices, struct arena *arena, struct device_set *out, struct error *err);

/* ---- the map from old to new volumes, for copies, imports and restores; pure ---- */

struct volume_mapping {
    struct volume_ref from, to;
};
struct volume_map {
    struct volume_mapping *items;
    size_t count;
};
void volume_map_add(struct volume_map *map, struct volume_ref from, struct volume_ref to, struct arena *arena);
/* Returns the entry for the disk's volume, or NULL; see disk_attaches(). */
const struct volume_mapping *volume_map_find(const struct volume_map *map, const struct device_settings *device);
/* Calls disk_redirect() for each mapped disk. Changes the list of devices in place. */
void volume_map_apply(const struct volume_map *map, struct device_set *devices, struct arena *arena);
/* The same for the own and the expanded devices of an instance or snapshot. A profile's disk becomes an own device if
 * its pool or source changes. */
void volume_map_apply_expanded(const struct volume_map *map, struct device_set *own, struct device_set *expanded,
                               struct arena *arena);

/* ---- rows ---- */

/* Gives an instance's stored devices their bindings. Before the upgrade that adds the table, they stay unbound. */
int disks_load(struct sql *sql, int64_t instance, struct device_set *own, struct device_set *expanded,
               struct arena *arena, struct error *err);
/* Loads an instance's settings with their bindings, for the layers below services/instances. */
int disks_load_settings(struct sql *sql, int64_t instance, struct spec *own, struct spec *expanded, struct arena *arena,
                        struct error *err);
/* In the write that has stored an instance's devices, profiles, member or project. A disk that still names its volume
 * keeps it. A new or redirected disk is bound to the volume of its name on the instance's member, even an unfinished
 * one, or else is gone. With `has_moved`, a disk that disks_for_move() unbinds takes the namesake in the new place, if
 * there is one. instance_nics_hook() calls this. */
int disks_bind(struct sql *sql, int64_t instance, bool has_moved, struct error *err);
/* Stores the bindings of these expanded devices as they are, and binds the unbound ones by name. For devices that
 * admission_check() has expanded, or to which a map was applied. */
int disks_store(struct sql *sql, int64_t instance, const struct device_set *expanded, struct error *err);
/* For a complete volume that is known to be a lost one. Binds the disks that name it and whose volume is gone, if their
 * instance can reach it or is on an offline member. */
int disks_bind_restored(struct sql *sql, int64_t volume, struct error *err);

#endif
