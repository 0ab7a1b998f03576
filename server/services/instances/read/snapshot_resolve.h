/* What a snapshot of an instance means today: the settings that a restore gives the instance, and the volumes whose
 * content it brings back. A restore, its preview and a copy of the snapshot all ask here. Inside a transaction;
 * everything lives in the arena.
 *
 * A device stays as it is today, or stays absent, if its volume or network is gone or out of reach, or if its volume
 * has passed to another instance. The profiles stay as they are if one of them is gone. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_SNAPSHOT_RESOLVE_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_SNAPSHOT_RESOLVE_H

#include "snapshots.h"

/* In a snapshot's configuration, as in LXD: a JSON object that maps devices to the IDs of their volumes' snapshots.
 * A move or a backup changes those, so the snapshots are found by their creation time instead. */
#define ATTACHED_VOLUMES_KEY "volatile.attached_volumes"

struct volume;

enum disk_outcome {
    DISK_ROLLS_BACK,
    DISK_NOT_INCLUDED, /* the snapshot was taken without the volume's content */
    DISK_CONTENT_LOST, /* the volume's snapshot has been deleted, or was not copied with the volume */
    DISK_SHARED,       /* another instance attaches the volume now */
    DISK_STAYS,        /* the restore does not attach the volume */
};

/* A disk of the snapshot that attached a custom volume. */
struct resolved_disk {
    const char *device;
    const char *pool, *name; /* of `volume` if it rolls back, and otherwise as the snapshot shows them */
    struct volume *volume;   /* which the device attaches after a restore; NULL: none */
    int64_t content;         /* the row of that volume's snapshot of the same instant, or 0 */
    enum disk_outcome outcome;
    const char *reason;            /* a phrase that can follow "because"; NULL if it rolls back */
    bool is_included, is_writable; /* when the snapshot was taken */
    bool would_be_included;        /* it is not included, but a new snapshot would have it */
};

struct resolved_snapshot {
    Covey__V1__InstanceSnapshot *was; /* the record, with the devices and profiles that can be restored */
    struct resolved_disk *disks;
    size_t disk_count;
    const char *kept;     /* sentences about the devices and profiles that stay, without the last dot; NULL: none */
    const char *detached; /* the names of the volumes that a restore detaches, or NULL */
    bool keeps_devices;
};

/* `instance` is the snapshot's. */
int snapshot_resolve(struct sql *sql, const struct instance *instance, const struct snapshot *snapshot,
                     struct arena *arena, struct resolved_snapshot *out, struct error *err);
/* The same for a restore that keeps the present settings: only volumes that are attached today roll back, and `was` is
 * the unchanged record. */
int snapshot_resolve_data(struct sql *sql, const struct instance *instance, const struct snapshot *snapshot,
                          struct arena *arena, struct resolved_snapshot *out, struct error *err);
/* Sets shown->volumes. */
void resolved_snapshot_show(const struct resolved_snapshot *resolved, Covey__V1__InstanceSnapshot *shown,
                            struct arena *arena);

/* Returns the value of ATTACHED_VOLUMES_KEY, which the caller releases, or NULL. Pure. */
json_t *snapshot_included_devices(const struct snapshot *snapshot);
/* These load the volume that a device attached in the snapshot, or attaches today. *out is NULL without one. */
int snapshot_disk_volume(struct sql *sql, const struct snapshot *snapshot, const char *device, struct arena *arena,
                         struct volume **out, struct error *err);
int instance_disk_volume(struct sql *sql, const struct instance *instance, const char *device, struct arena *arena,
                         struct volume **out, struct error *err);
/* Whether the instance can attach the volume where it is. */
bool instance_reaches_volume(struct sql *sql, const struct instance *instance, const struct volume *volume);

#endif
