/* Creates a custom volume from an uploaded backup. */
#ifndef COVEY_SERVER_VOLUMES_IMPORT_H
#define COVEY_SERVER_VOLUMES_IMPORT_H

#include "volumes.h"
#include <jansson.h>

struct volume_import {
    struct volume_filter place; /* pool, project, name and member of the new volume */
    const char *upload;         /* the ID of the file on that member */
    bool targeted;              /* the caller has chosen the member */

    /* From the backup's index, in the arena. */
    struct settings config;
    const char *description;
    const char *content;                     /* the name of the content type */
    bool raw;                                /* the upload is no backup, but the disk itself */
    Covey__Internal__V1__UploadedDisk *disk; /* with `raw`: it must be converted */
    struct volume_snapshot *snapshots;
    size_t snapshot_count;
};

/* Reads and validates the `config` object of the index. Call it outside transactions. */
int volume_import_read(const json_t *index_config, struct arena *arena, struct volume_import *out, struct error *err);

/* Instead of an index: the upload is the image of a CD with this size. */
int volume_import_iso(int64_t bytes, struct arena *arena, struct volume_import *out, struct error *err);
/* Or it has a disk from another hypervisor. */
void volume_import_disk(Covey__Internal__V1__UploadedDisk *disk, struct arena *arena, struct volume_import *out);

/* Inside the transaction that creates the operation: admits the import, and records the upload for removal. */
int volume_import_prepare(struct sql *sql, const struct volume_import *import, const struct caller *caller,
                          const char *operation, struct arena *arena, struct error *err);

/* Inside a transaction: describes the volume that an admitted import creates, without its ID. It and the import's
 * snapshots keep only the keys that the pool supports. */
int volume_import_compose(struct sql *sql, struct volume_import *import, struct arena *arena, struct volume *out,
                          struct error *err);

struct transfer;
/* Inside a transaction: completes the destination of the transfer that creates `next`, and adds the snapshots. */
int volume_import_plan(struct sql *sql, const struct volume_import *import, const struct volume *next,
                       struct transfer *transfer, struct error *err);

/* The run of the operation. */
int volume_import_run(struct op *op, struct volume_import *import, struct error *err);

#endif
