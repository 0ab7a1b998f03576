/* Instances that are made of an uploaded backup: how their creation (create.c) differs from others. */
#ifndef COVEY_SERVER_INSTANCES_BACKUP_SOURCE_H
#define COVEY_SERVER_INSTANCES_BACKUP_SOURCE_H

#include "snapshots.h"

struct backup_volume_settings {
    const char *snapshot; /* NULL: the instance's own */
    struct settings config;
    const char *description;
};

struct backup_source {
    const char *file; /* id of the upload, on `member` */
    uint64_t member;
    const char *pool; /* of the root disk, whatever devices and profiles say */
    int64_t created_ns;
    bool renamed;
    struct settings was; /* all that the instance was configured with */
    Covey__V1__InstanceSnapshot **snapshots;
    size_t count;
    struct backup_volume_settings *volumes; /* those on which something is set */
    size_t volume_count;
};

/* Starts the operation. The request has what the instance is to be; its source counts for nothing. */
int create_from_backup(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request,
                       const struct backup_source *from, Covey__V1__Operation **out, struct error *err);

/* The member that has the upload `file` makes the volumes of its snapshots: `targets[i]` of the one called `names[i]`. */
int backup_unpack_snapshots(uint64_t member, const char *file, bool custom, const char *const *names,
                            Covey__Internal__V1__VolumeSpec *const *targets, size_t count, struct arena *arena,
                            struct error *err);

/* ---- for create.c ---- */
#define SOURCE_BACKUP "backup" /* of stored requests only */
bool source_is_backup(const Covey__V1__InstanceSource *source);
/* The root disk is in that pool: `own` gets a device for it where a profile says another one, or none does. */
void backup_source_root(const struct backup_source *from, struct spec *own, struct spec *expanded, struct arena *arena);
/* What the host once decided and the instance keeps. Inside a transaction. */
void backup_source_volatile(struct sql *sql, const struct backup_source *from, struct spec *own, struct arena *arena);
/* Rows of its snapshots, which `operation` makes, and a note about the file. */
int backup_source_rows(struct sql *sql, const struct backup_source *from, int64_t instance, struct copy_owner owner,
                       const char *operation, struct error *err);
/* Its member makes the volumes of the snapshots. */
int backup_source_bring(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                        const char *file, struct error *err);

#endif
