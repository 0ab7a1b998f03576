/* What the files of this directory share. Everything that is loaded lives in the given arena. */
#ifndef COVEY_SERVER_BACKUPS_BACKUPS_H
#define COVEY_SERVER_BACKUPS_BACKUPS_H

#include "covey/internal/v1/backup.rpc.h"
#include "covey/v1/backup.rpc.h"
#include "covey/v1/backup_target.rpc.h"
#include "server/core/scheduler/timetable.h"
#include "server/model/backups/retention.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/transfer/progress.h"
#include "server/services/volumes/backup_rows.h"
#include "server/services/volumes/volumes.h"

enum {
    BACKUPS_MAX = 1000, /* of one instance or volume */
    BACKUP_NAME_BYTES_MAX = 255,
    BACKUP_SWEEP_S = 20,
};

struct backup_owner { /* the instance or custom volume that a backup contains */
    const char *project, *name;
    struct instance *instance;
    struct volume *volume;
    uint64_t member;
    const char *uuid; /* for copies_remove() */
};

/* ---- show.c ---- */
/* Inside a transaction: loads the owner that the request names with "instance", or with "pool", "type" and "volume". */
int backup_owner_load(struct sql *sql, const ProtobufCMessage *request, struct arena *arena, struct backup_owner *out,
                      struct error *err);
struct backup_filter backup_filter_of(const struct backup_owner *owner);
/* Finds a complete backup of the owner, or returns NOT_FOUND. */
int backup_find(struct sql *sql, const struct backup_owner *owner, const char *name, struct arena *arena,
                struct backup **out, struct error *err);
/* The resources of an operation, as JSON. `name` is the backup's, or NULL. */
char *backup_resources(const ProtobufCMessage *request, const char *name, struct arena *arena);
bool backup_of_volume(const ProtobufCMessage *request);

/* ---- index.c: inside a transaction ---- */
/* Builds the index.yaml of an instance's backup, as JSON in the arena. */
int backup_index(struct sql *sql, const struct instance *instance, const struct backup *backup,
                 const struct snapshot *snapshots, size_t count, struct arena *arena, const char **out,
                 struct error *err);
/* The same for a custom volume. */
int backup_volume_index(struct sql *sql, const struct volume *volume, const struct backup *backup,
                        const struct volume_snapshot *snapshots, size_t count, struct arena *arena, const char **out,
                        struct error *err);

/* ---- create.c ---- */
int backup_name_check(const char *name, struct error *err);
/* Inside a transaction: PERMISSION_DENIED if the project's restrictions forbid backups. */
int backup_check_project(struct sql *sql, const char *project, struct error *err);

/* ---- make.c ---- */

/* ---- bytes.c: on the member that has the file ---- */
int backup_export_file(struct rpc_call *call, const char *id, struct error *err);
/* Asks the leader to create an instance or a volume from a complete upload, which is removed after a failure. `method`
 * is RestoreInstance or RestoreVolume, and `request` has "project", "target", "pool" and "name". */
int backup_import_file(struct rpc_call *call, const char *method, const ProtobufCMessage *request, const char *id,
                       Covey__V1__Operation **response, struct error *err);

/* ---- restore.c ---- */
/* Inside a transaction: checks that the pool exists, and has the driver `needed` unless that is NULL. */
int backup_check_driver(struct sql *sql, const char *pool, const char *needed, struct error *err);

/* ---- policy.c; policy.h has the rest ---- */
struct backup_plan {               /* the backups.* keys that apply to an instance or a volume */
    const char *schedule, *target; /* NULL if not set, and for backups on the member */
    struct retention keep;
    int64_t timing; /* the ID from which timetable_due() derives the time of "@daily" */
    bool without_snapshots;
};
/* By its keys alone, so without the target that a schedule implies. */
struct backup_plan backup_plan_of_instance(const struct instance *instance);
/* Inside a transaction. A volume that follows several instances gets the first one's plan, and keeps what any of them
 * would keep. */
int backup_plan_of(struct sql *sql, const struct backup_owner *owner, struct arena *arena, struct backup_plan *out,
                   struct error *err);

/* ---- schedule.c ---- */
extern struct timetable backup_instance_timetable, backup_volume_timetable;
void backups_scheduled(void); /* each round of the sweep */
/* The requests that the schedules send: CreateInstanceBackup and CreateVolumeBackup. The first is for an instance that
 * names its target. */
struct volume_policy;
const ProtobufCMessage *backup_scheduled_request(const struct instance *instance, struct arena *arena);
const ProtobufCMessage *backup_scheduled_volume_request(const struct volume_policy *one, struct arena *arena);
/* Deletes the member's scheduled backups beyond backups.keep, and marks their files for copies_remove(). */
int backups_keep_newest(struct sql *sql, const struct backup_owner *owner, struct arena *arena, struct error *err);

/* ---- database.c ---- */
extern struct timetable backup_database_timetable;

/* ---- handlers ---- */
Api_Backups_ListInstanceBackups list_instance_backups;
Api_Backups_GetInstanceBackup get_instance_backup;
Api_Backups_CreateInstanceBackup create_instance_backup;
Api_Backups_RenameInstanceBackup rename_instance_backup;
Api_Backups_DeleteInstanceBackup delete_instance_backup;
Api_Backups_ExportInstanceBackup export_instance_backup;
Api_Backups_ImportInstance import_instance;
Api_Backups_ListVolumeBackups list_volume_backups;
Api_Backups_GetVolumeBackup get_volume_backup;
Api_Backups_CreateVolumeBackup create_volume_backup;
Api_Backups_RenameVolumeBackup rename_volume_backup;
Api_Backups_DeleteVolumeBackup delete_volume_backup;
Api_Backups_ExportVolumeBackup export_volume_backup;
Api_Backups_ImportVolume import_volume;
Api_BackupTargets_ListStoredBackups list_stored_backups;
Api_BackupTargets_ExportStoredBackup export_stored_backup;
Api_BackupTargets_ImportStoredBackup import_stored_backup;
Api_BackupTargets_ImportStoredBackupWithProgress import_stored_backup_with_progress;
Api_BackupTargets_DeleteStoredBackup delete_stored_backup;
Api_BackupTargets_CreateDatabaseBackup create_database_backup;
Internal_Backups_LocateBackup locate_backup;
Internal_Backups_RestoreInstance restore_instance;
Internal_Backups_RestoreVolume restore_volume;

/* ---- at start ---- */
void backup_create_register(void);
void backup_change_register(void);
void backup_holder_register(void);
void volume_restore_register(void);
void backups_sweep_register(void);
void backup_queue_register(void);
void backup_database_register(void);
void backup_watch_register(void);

#endif
