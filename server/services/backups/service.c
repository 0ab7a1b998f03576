/* covey.v1.Backups and its counterpart between members: what is bound where. */
#include "backups.h"

#include "server/cluster/noun.h"

static const struct rpc_binding bindings[] = {
    {"ListInstanceBackups", list_backups},   {"GetInstanceBackup", get_backup},
    {"CreateInstanceBackup", create_backup}, {"RenameInstanceBackup", rename_backup},
    {"DeleteInstanceBackup", delete_backup}, {"ExportInstanceBackup", export_backup},
    {"ImportInstance", import_instance},     {"ListVolumeBackups", list_backups},
    {"GetVolumeBackup", get_backup},         {"CreateVolumeBackup", create_backup},
    {"RenameVolumeBackup", rename_backup},   {"DeleteVolumeBackup", delete_backup},
    {"ExportVolumeBackup", export_backup},   {"ImportVolume", import_volume},
};
static const struct rpc_binding between_members[] = {
    {"LocateBackup", locate_backup},
    {"RestoreInstance", restore_instance},
    {"RestoreVolume", restore_volume},
};

static void bind(struct daemon *daemon)
{
    backup_create_register();
    backup_change_register();
    backups_sweep_register();
    backup_holder_register();
    volume_restore_register();
    rpc_bind("covey.v1.Backups", bindings, sizeof bindings / sizeof *bindings, NULL);
    rpc_bind("covey.internal.v1.Backups", between_members, sizeof between_members / sizeof *between_members, NULL);
}

const struct noun backups_noun = {.bind = bind};
