/* Rows of the command table (../table.c): backups in S3 buckets. */
{"backup", "", "", 0, 0, "",
 "Manage backups in S3 buckets", NULL,
 .description = "A backup target is a bucket that the server's backups.target.NAME.* keys describe. To send backups "
                "there on a schedule, set backups.schedule and backups.target on instances, profiles or volumes."},
{"backup list", "ls", "[<remote>:]<backup-target>", 1, 1, "format",
 "List the backups in a target", run_backup_list,
 .description = "The list has the backups of all projects, and of all clusters that use the bucket and path.",
 .examples = "covey backup list offsite"},
{"backup create", "", "[<remote>:]<backup-target> [<name>...]", 1, -1, "backup-database,target,compression",
 "Send backups to a target now", run_backup_create,
 .description = "Each name is an instance, or POOL/VOLUME for a custom volume. The custom volumes that an instance "
                "attaches are backed up with it. Retention never deletes these backups.",
 .examples = "covey backup create offsite web local/uploads --database"},
{"backup export", "", "[<remote>:]<backup-target> <backup-key> <file>", 3, 3, "",
 "Download and decrypt a backup", run_backup_export,
 .description = "The file is for \"covey import\", \"covey storage volume import\" or \"covey admin cluster restore\". "
                "The file - is standard output.",
 .examples = "covey backup export offsite KEY cluster.backup"},
{"backup import", "", "[<remote>:]<backup-target> <backup-key> [<name>]", 2, 3, "storage,target",
 "Create an instance or a volume from a backup in a target", run_backup_import,
 .description = "The result goes into the current project, and an instance attaches the same volumes as its original. "
                "Its profiles, networks and volumes must exist. \"covey backup recover\" also restores the volumes.",
 .examples = "covey backup import offsite KEY web2"},
{"backup recover", "", "[<remote>:]<backup-target> <name> [<new-name>]", 2, 3,
 "recover-in-place,recover-keep-volumes,recover-disk,recover-start,backup-before,backup-cluster,target,target-project,"
 "storage,instance-only,dry-run",
 "Restore an instance with its volumes, or a volume", run_backup_recover,
 .description = "The name is an instance or POOL/VOLUME, whose newest backup is restored, or the key of a backup. With a "
                "new name, the result is a copy, which gets volumes of its own.\n"
                "With --in-place, the instance keeps running until all data has arrived, and keeps its snapshots. "
                "The exit status is 1 if the result lacks a volume or a device.",
 .examples = "covey backup recover offsite web web-copy\n"
             "covey backup recover offsite web --in-place --before 2026-03-01T12:00:00Z\n"
             "covey backup recover offsite vm1 old-disk --disk"},
{"backup delete", "rm", "[<remote>:]<backup-target> <backup-key>", 2, 2, "",
 "Delete a backup from a target", run_backup_delete,
 .examples = "covey backup delete offsite KEY"},
{"backup restore", "", "[<remote>:]<backup-target>", 1, 1, "backup-cluster,backup-before,backup-member,dry-run",
 "Rebuild a lost cluster from a target", run_backup_restore,
 .description = "Creates the projects, profiles, networks, ACLs, zones, roles, volumes and instances of the cluster that "
                "wrote the backups. This cluster must have no instances, and storage pools of the same names. Objects "
                "that it already has under those names are replaced.\n"
                "Instances stay stopped, and schedules and published addresses paused, until \"covey backup confirm\". "
                "After an interruption or a failure, run the command again.",
 .examples = "covey backup restore offsite --dry-run\n"
             "covey backup restore offsite --member node3=host1"},
{"backup confirm", "", "[<remote>:]", 0, 1, "force",
 "Put a restored cluster into service", run_backup_confirm,
 .description = "Starts the instances that were running, creates the forwards and load balancers, and resumes the "
                "schedules. Make sure first that the old cluster is off.\n"
                "With --force, the restore ends even if it is incomplete or one of these steps fails.",
 .examples = "covey backup confirm"},
