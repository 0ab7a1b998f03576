/* Backups in the restic format (docs/design/backups.md). The object under such a backup's key is its record
 * (server/agent/restic/records.h), so lists, retention and imports are those of archives. The functions block, and
 * their results live in the given arena. */
#ifndef COVEY_SERVER_BACKUPS_RESTIC_H
#define COVEY_SERVER_BACKUPS_RESTIC_H

#include "bucket.h"
#include "covey/v1/backup_repository.rpc.h"
#include "server/agent/restic/records.h"

/* Followed by the key of a backup whose snapshots the next prune removes, unless the backup exists. */
#define RESTIC_DELETED BUCKET_RESTIC_DIRECTORY "deleted/"

/* ---- restic.c ---- */
/* The path below the target of the repository that has the backup with this key. */
const char *restic_path_of(const char *key, struct arena *arena);
/* Describes a repository for restic_run(). The caller releases the result. */
json_t *restic_repository(const struct bucket *bucket, const char *path);
/* Fails if restic cannot use the bucket's URL. Never blocks. */
int restic_check_url(const struct bucket *bucket, struct error *err);
/* Fails with CANCELLED, or when this member no longer leads. */
int restic_check_operation(struct op *op, struct error *err);
/* On the leader: creates the repository if necessary, and makes `request` one for a restic backup. `disk_owner` is
 * as in struct backup_part. */
int restic_prepare(struct op *op, const struct bucket *bucket, const struct stored_name *name, const char *disk_owner,
                   Covey__Internal__V1__MakeBackupRequest *request, struct error *err);
/* On the leader: has the member store the record, which has `size` bytes. */
int restic_store_record(const struct upload *upload, const struct stored_name *name, int64_t size, struct error *err);
/* Before a record is deleted: has the next prune remove its snapshots. */
int restic_mark_deleted(const struct bucket *bucket, const char *key, struct error *err);
/* The same after a backup has failed for good. */
void restic_abandon(const struct bucket *bucket, const char *key);
/* Makes the downloaded record stand in for an archive. */
int restic_adopt_download(const struct bucket *bucket, const char *key, const char *id, struct error *err);
/* After success, call restic_upload_close(). */
int restic_read_record(const struct bucket *bucket, const struct stored *backup, struct restic_upload *out,
                       struct error *err);
/* Writes the backup whose record is the upload `id` as an archive: a new upload, which the caller removes after a
 * success. */
int restic_write_archive(struct rpc_call *call, const char *id, struct host_backup_upload *archive, struct error *err);
/* When this member starts to serve: removes the locks that it held when it was killed. Never blocks. */
void restic_start(struct daemon *daemon);

/* ---- maintenance_watch.c ---- */
/* Has the conditions about verdicts checked again. Never blocks. */
void restic_watch_deletion(void);

/* ---- at start ---- */
void restic_maintenance_register(void);
void restic_watch_register(void);

/* ---- handlers ---- */
Api_BackupRepositories_ListBackupRepositories list_backup_repositories;
Api_BackupRepositories_ListBackupFiles list_backup_files;
Api_BackupRepositories_PullBackupFile pull_backup_file;
Api_BackupRepositories_VerifyBackups verify_backups;
Api_BackupRepositories_PruneBackups prune_backups;

#endif
