/* Creates an instance from an uploaded backup. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_BACKUP_SOURCE_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_BACKUP_SOURCE_H

#include "carried_volumes.h"
#include "server/services/instances/read/snapshots.h"

struct backup_volume_settings {
    const char *snapshot; /* NULL for the root volume */
    struct settings config;
    const char *description;
};

struct backup_source {
    const char *file; /* the ID of the upload on `member` */
    uint64_t member;
    bool targeted;    /* the client has chosen that member */
    const char *pool; /* of the root disk, whatever devices and profiles say */
    int64_t created_ns;
    int64_t disk_bytes; /* of a machine; 0 if unknown */
    int64_t file_bytes; /* of the upload; 0 if unknown */
    bool renamed;
    const struct Covey__V1__ImportOverrides *overrides; /* optional */
    struct settings was; /* the whole configuration in the backup, with its volatile keys */
    Covey__V1__InstanceSnapshot **snapshots;
    size_t count;
    struct backup_volume_settings *volumes; /* only those that have settings */
    size_t volume_count;

    /* Only for an import. A recovery from a target finds the custom volumes itself. */
    bool is_import;
    bool shares_volumes; /* see ImportInstanceRequest */
    const char *carried_list;
    struct carried_volumes carried; /* the same, read */
};

/* Returns what the operation of an import needs in the configuration of its stored request. */
struct settings backup_source_stored(const struct backup_source *from, struct arena *arena);

/* Puts the root disk into from->pool, with a device in `own` if the profiles say otherwise. */
void backup_source_place_root(const struct backup_source *from, const struct device_set *expanded,
                              struct device_set *own, struct arena *arena);

/* Starts the operation. The request describes the instance; its source must be of type "none". */
int create_from_backup(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request,
                       const struct backup_source *from, Covey__V1__Operation **out, struct error *err);

#endif
