/* Reads single backups of a target, on any member. Blocks. */
#ifndef COVEY_SERVER_BACKUPS_STORED_H
#define COVEY_SERVER_BACKUPS_STORED_H

#include "bucket.h"
#include "covey/internal/v1/backup_fetch.rpc.h"

/* Reads the index, and as little else as possible. It may lack "disk_bytes". The caller releases *index. */
int stored_read_index(const struct bucket *bucket, const struct stored *backup, struct arena *arena, json_t **index,
                      struct error *err);

/* The creation time of the instance or volume in an index; 0 if it has none. Unlike names and row IDs, it identifies
 * the object: a rename and a restore keep it. */
int64_t stored_origin_ns(const json_t *index);

/* Converts the field `before` of a request. Without it, *before_ms is INT64_MAX. Never blocks. */
int stored_read_before(const Google__Protobuf__Timestamp *before, int64_t *before_ms, struct error *err);

/* Never blocks. */
Covey__V1__StoredBackup *stored_show(const struct stored *one, struct arena *arena);

Internal_BackupFetches_FetchBackup fetch_backup;
Api_BackupTargets_ChooseStoredBackup choose_stored_backup;
Api_BackupTargets_ChooseClusterBackups choose_cluster_backups;

#endif
