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
/* Fails with CANCELLED, or when this member no longer leads. */
int restic_check_operation(struct op *op, struct error *err);
/* On the leader: creates the repository if necessary, and makes `request` one for a restic backup. */
int restic_prepare(struct op *op, const struct bucket *bucket, const struct stored_name *name,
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
/* Writes the backup whose record is the upload `id` as an archive, and sends that. */
int restic_export_file(struct rpc_call *call, const char *id, struct error *err);
/* When this member starts to serve: removes the locks that it held when it was killed. Never blocks. */
void restic_start(struct daemon *daemon);

/* ---- restic_survey.c ---- */
enum restic_task { RESTIC_VERIFY, RESTIC_PRUNE, RESTIC_TASKS };

/* What the target stores about the maintenance of a repository. */
struct restic_state {
    int64_t done_ms[RESTIC_TASKS]; /* when each was last completed, or 0 */
    int64_t verifications;         /* their number, which selects the part of the data to read */
    const char **damaged;          /* keys of backups that still exist */
    size_t damaged_count;
    const char *unrepaired; /* why any backup may be damaged, or "" */
};
struct restic_survey {
    const char *path, *cluster, *project;
    bool is_own;
    struct stored *backups; /* ordered by key */
    size_t backup_count;
    const char **deleted; /* keys */
    size_t deleted_count;
    int64_t oldest_ms; /* of both */
    struct restic_state state;
};
/* Lists the repositories that have backups or deleted ones. */
int restic_survey(const struct bucket *bucket, struct arena *arena, struct restic_survey **out, size_t *count,
                  struct error *err);
/* Needs `path` and `backups`, and sets `state` for those. */
int restic_load_state(const struct bucket *bucket, struct restic_survey *repository, struct arena *arena,
                      struct error *err);
int restic_store_state(const struct bucket *bucket, const struct restic_survey *repository, struct error *err);
const struct stored *restic_find_backup(const struct restic_survey *repository, const char *key);
/* Whether the schedule concerns the repository. If so, its times after *since_ms are still to be made up for. */
bool restic_is_scheduled(const struct restic_survey *repository, enum restic_task task, int64_t *since_ms);
/* Whether the target's schedule for the task has a time after `since_ms`, up to `until_ms`. Never blocks. */
bool restic_is_due(const struct bucket *bucket, enum restic_task task, int64_t since_ms, int64_t until_ms);
/* Names the first of the damaged backups of these repositories, or returns NULL if there are none. Never blocks. */
const char *restic_describe_damage(const struct restic_survey *repositories, size_t count, struct arena *arena);

/* ---- restic_watch.c: on the leader ---- */
/* Waits until no other task runs on the named target. After success, call restic_watch_end(). */
int restic_watch_begin(struct op *op, const char *name, struct error *err);
/* `failure` counts unless `status` is STATUS_OK. That of a scheduled task becomes a condition. Never blocks. */
void restic_watch_end(const char *name, enum restic_task task, bool scheduled, int status, const struct error *failure);
/* Never blocks. */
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
