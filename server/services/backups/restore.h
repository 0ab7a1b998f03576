/* Reads the index of a backup, for imports and recoveries. The index is untrusted. Results live in the arena. */
#ifndef COVEY_SERVER_BACKUPS_RESTORE_H
#define COVEY_SERVER_BACKUPS_RESTORE_H

#include "covey/internal/v1/backup.pb-c.h"
#include "server/services/instances/create/backup_source.h"
#include "server/services/volumes/import.h"

struct backup_instance {
    struct arena *arena;
    const char *name, *type, *pool; /* as the backup names them */
    const char *driver;             /* see backup_needed_driver() */
    Covey__V1__Instance *was;
    struct spec own; /* without volatile keys */
    Covey__V1__StringList profiles;
    struct backup_source from;
};

/* The driver that the pool for an optimized backup must have; NULL for other backups. */
const char *backup_needed_driver(const json_t *index, struct arena *arena);

/* Changes the index. */
int backup_instance_read(json_t *index, struct arena *arena, struct backup_instance *out, struct error *err);
/* Inside a transaction: sets from.pool. Without `pool`, it is the backup's, or else that of the default profile. */
int backup_instance_choose_pool(struct sql *sql, struct backup_instance *in, const char *project, const char *pool,
                                struct error *err);
/* Returns the request for a new instance, which borrows from `in`. An empty name means the backup's. */
Covey__V1__CreateInstanceRequest *backup_instance_request(struct backup_instance *in, const char *project,
                                                          const char *name);

/* Fills the fields of `out` that come from the index. */
int backup_volume_read(const json_t *index, struct arena *arena, struct volume_import *out, struct error *err);
/* Refuses a description of an uploaded disk or OVA that has no drive, or one without a size. */
int backup_check_foreign(const Covey__Internal__V1__ForeignMachine *machine, struct error *err);

#endif
