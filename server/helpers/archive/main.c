/* covey-archive: the commands that read or write archives and image metadata. */
#include "commands.h"
#include "iso.h"
#include "server/helpers/archive/foreign/disk_commands.h"
#include <stdcountof.h>

static const struct helper_entry commands[] = {
    {"unpack", helper__unpack, true},
    {"pack", helper__pack, true},
    {"restore", helper__restore, true},
    {"send-changes", helper__send_changes, true},
    {"send-difference", helper__send_difference, true},
    {"clone-tree", helper__clone_tree, true},
    {"apply-changes", helper__apply_changes, true},
    {"record-changes", helper__record_changes, true},
    {"digest", helper__digest, true},
    {"receive", helper__receive, true},
    {"publish", helper__publish, true},
    {"flatten", helper__flatten, true},
    {"volume-data", helper__volume_data, true},
    {"backup", helper__backup, true},
    {"write-iso", helper__write_iso, true},
    {"backup-index", helper__backup_index, true},
    {"backup-join", helper__backup_join, true},
    {"backup-stream", helper__backup_stream, true},
    {"disk-inspect", helper__disk_inspect, true},
    {"disk-convert", helper__disk_convert, true},
    {"disk-image", helper__disk_image, true},
    {"disk-move-gpt", helper__disk_move_gpt, true},
    {"restic-init", helper__restic_init, true},
    {"restic-backup", helper__restic_backup, true},
    {"restic-restore", helper__restic_restore, true},
    {"restic-list", helper__restic_list, true},
    {"restic-dump", helper__restic_dump, true},
    {"restic-serve-disk", helper__restic_serve_disk, true},
    {"disk-read-files", helper__disk_read_files, true},
    {"restic-snapshots", helper__restic_snapshots, true},
    {"restic-prune", helper__restic_prune, true},
    {"restic-check", helper__restic_check, true},
    {"restic-unlock", helper__restic_unlock, true},
    {"restic-trial", helper__restic_trial, true},
    {"restic-remove-trial", helper__restic_remove_trial, true},
    {"templates", helper__templates, true},
    {"describe", helper__describe, true},
    {"describe-anew", helper__update_metadata, true},
    {"template-list", helper__template_list, true},
    {"template-read", helper__template_read, true},
    {"template-write", helper__template_write, true},
    {"template-remove", helper__template_remove, true},
    {"metadata", helper__metadata, true},
};

int main(int argc, char **argv)
{
    helper__prepare("covey-archive");
    return helper__main("covey-archive", argc, argv, commands, countof(commands));
}
