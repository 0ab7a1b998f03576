/* Binds covey.v1.Backups, covey.v1.BackupTargets and their internal counterpart. */
#include "backups.h"
#include "importer.h"

#include "restic.h"
#include "server/cluster/noun.h"
#include "server/services/backups/recover/recover.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "stored.h"
#include "superseded.h"
#include "target.h"
#include "upload_limit.h"
#include <stdcountof.h>

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Backups, ListInstanceBackups, list_instance_backups),
    RPC_METHOD(Api_Backups, GetInstanceBackup, get_instance_backup),
    RPC_METHOD(Api_Backups, CreateInstanceBackup, create_instance_backup),
    RPC_METHOD(Api_Backups, RenameInstanceBackup, rename_instance_backup),
    RPC_METHOD(Api_Backups, DeleteInstanceBackup, delete_instance_backup),
    RPC_METHOD(Api_Backups, ExportInstanceBackup, export_instance_backup),
    RPC_METHOD(Api_Backups, ImportInstance, import_instance),
    RPC_METHOD(Api_Backups, ListVolumeBackups, list_volume_backups),
    RPC_METHOD(Api_Backups, GetVolumeBackup, get_volume_backup),
    RPC_METHOD(Api_Backups, CreateVolumeBackup, create_volume_backup),
    RPC_METHOD(Api_Backups, RenameVolumeBackup, rename_volume_backup),
    RPC_METHOD(Api_Backups, DeleteVolumeBackup, delete_volume_backup),
    RPC_METHOD(Api_Backups, ExportVolumeBackup, export_volume_backup),
    RPC_METHOD(Api_Backups, ImportVolume, import_volume),
};
static const struct rpc_binding of_targets[] = {
    RPC_METHOD(Api_BackupTargets, ListStoredBackups, list_stored_backups),
    RPC_METHOD(Api_BackupTargets, ChooseStoredBackup, choose_stored_backup),
    RPC_METHOD(Api_BackupTargets, ChooseClusterBackups, choose_cluster_backups),
    RPC_METHOD(Api_BackupTargets, ExportStoredBackup, export_stored_backup),
    RPC_METHOD(Api_BackupTargets, ImportStoredBackup, import_stored_backup),
    RPC_METHOD(Api_BackupTargets, ImportStoredBackupWithProgress, import_stored_backup_with_progress),
    RPC_METHOD(Api_BackupTargets, DeleteStoredBackup, delete_stored_backup),
    RPC_METHOD(Api_BackupTargets, CleanStoredBackups, clean_stored_backups),
    RPC_METHOD(Api_BackupTargets, CreateDatabaseBackup, create_database_backup),
};
static const struct rpc_binding of_repositories[] = {
    RPC_METHOD(Api_BackupRepositories, ListBackupRepositories, list_backup_repositories),
    RPC_METHOD(Api_BackupRepositories, ListBackupFiles, list_backup_files),
    RPC_METHOD(Api_BackupRepositories, PullBackupFile, pull_backup_file),
    RPC_METHOD(Api_BackupRepositories, VerifyBackups, verify_backups),
    RPC_METHOD(Api_BackupRepositories, PruneBackups, prune_backups),
};
static const struct rpc_binding between_members[] = {
    RPC_METHOD(Internal_Backups, LocateBackup, locate_backup),
    RPC_METHOD(Internal_Backups, GetUploadLimit, get_upload_limit),
    RPC_METHOD(Internal_Backups, ChooseImporter, choose_backup_importer),
    RPC_METHOD(Internal_Backups, RestoreInstance, restore_instance),
    RPC_METHOD(Internal_Backups, RestoreVolume, restore_volume),
};

static void bind(struct daemon *daemon)
{
    backup_create_register();
    backup_change_register();
    backups_sweep_register();
    backup_queue_register();
    backup_holder_register();
    volume_restore_register();
    backup_recovery_bind();
    backup_database_register();
    backup_watch_register();
    backup_targets_bind();
    superseded_bind();
    restic_maintenance_register();
    restic_watch_register();
    rpc_bind("covey.v1.BackupRepositories", of_repositories, countof(of_repositories), NULL);
    backup_rehearsals_bind();
    rpc_bind("covey.v1.BackupTargets", of_targets, countof(of_targets), NULL);
    rpc_bind("covey.v1.Backups", bindings, countof(bindings), NULL);
    rpc_bind("covey.internal.v1.Backups", between_members, countof(between_members), NULL);
}

const struct noun backups_noun = {.bind = bind, .ready = restic_start};
